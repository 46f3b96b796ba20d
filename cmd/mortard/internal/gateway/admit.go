package gateway

import "github.com/mortarmq/mortarmq/client"

// Admit returns the leading messages for which there is memory, and releases the others to their group. Each is charged
// a receipt, which the caller must issue, and its cost in Memory.Responses, where the caller must return reserved once
// the response is written. The error is a *LimitError if no message fits in a response.
func (a *Account) Admit(messages []*client.Message, cost func(*client.Message) int,
) (admitted []*client.Message, reserved int, err error) {
	held, n := a.Hold(len(messages)), 0
	for ; n < held; n++ {
		bytes := min(cost(messages[n]), Memory.Responses.Limit/2) // so that every message can be delivered
		if err = Memory.Responses.Take(a.user, bytes); err != nil {
			break
		}
		reserved += bytes
	}
	a.Unhold(held - n)
	Release(messages[n:])
	clear(messages[n:])
	if n > 0 {
		err = nil
	}
	return messages[:n], reserved, err
}

// Size returns about how many bytes a message's content takes once it is decoded.
func Size(key, value []byte, p client.Properties) int {
	const perMessage, perHeader = 512, 64
	n := perMessage + len(key) + len(value) + len(p.Tag) + len(p.ID)
	for _, h := range p.Headers {
		n += perHeader + len(h.Name) + len(h.Value)
	}
	return n
}

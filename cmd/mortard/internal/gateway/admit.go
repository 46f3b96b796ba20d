package gateway

import (
	"context"

	"github.com/mortarmq/mortarmq/client"
)

// Admit returns the leading messages for which there is memory, and releases the others to their group. Each is charged
// a receipt, which the caller must issue, and its cost in Memory.Responses, where the caller must return reserved once
// the response is written. The first message waits its turn for that memory. The error is a *LimitError if ctx ends
// before then.
func (a *Account) Admit(ctx context.Context, messages []*client.Message, cost func(*client.Message) int,
) (admitted []*client.Message, reserved int, err error) {
	responses, held, n := a.memory.Responses, a.Hold(len(messages)), 0
	for ; n < held; n++ {
		bytes := min(cost(messages[n]), responses.Max()/2) // so that every message can be delivered
		if n == 0 {
			err = responses.Wait(ctx, a.user, bytes)
		} else {
			err = responses.Take(a.user, bytes)
		}
		if err != nil {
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

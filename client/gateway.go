package client

import "context"

// MemoryLimit bounds the memory of received messages across Clients; see WithGateway. It is used concurrently.
type MemoryLimit interface {
	// Wait takes n bytes as soon as they are free. After an error the consumer reconnects.
	Wait(ctx context.Context, n int) error
	// Add takes n bytes even beyond the limit, or returns them if n is negative. It must not block.
	Add(n int)
}

// WithGateway is for a server that keeps many Clients open on behalf of remote workers. It trades throughput for
// memory, and keeps the server's failures from counting as the workers':
//
//   - Connections keep only small buffers, and a Consumer fetches only what waiting Receive calls can take.
//   - A message counts against limit from before it is read until it is finished or DropContent is called.
//   - A lost connection or an expired lease uses no attempt. Report a lost worker with NackOptions.Lost.
//   - TxProducer.Prepare does not retry when a quota or a full disk refuses its first attempt.
func WithGateway(limit MemoryLimit) Option {
	return func(c *config) { c.gatewayMemory, c.link.UseSmallBuffers = limit, limit != nil }
}

// DropContent clears the key, value and properties of a message that has been passed on, so that it takes little memory
// until it is finished. Slices that were taken from it stay valid.
func (m *Message) DropContent() { dropContents([]*Message{m}) }

// dropContents is DropContent for several messages. There must be at least one, and all must belong to the same member.
func dropContents(messages []*Message) {
	var h *gatewayState
	if part := messages[0].assignedPartition; part != nil && part.member != nil {
		part.member.mu.Lock()
		defer part.member.mu.Unlock()
		h = part.member.gateway
	}
	for _, m := range messages {
		if h != nil && m.properties != nil {
			// The properties share an allocation with the message, so they would keep the headers alive.
			m.properties.headers = nil
		}
		m.Key, m.Value, m.properties = nil, nil, nil
		h.unchargeMemory(m)
	}
	h.reportMemory()
}

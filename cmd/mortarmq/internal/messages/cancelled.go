package messages

import (
	"context"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/clienthook"
	"github.com/mortarmq/mortarmq/protocol"
)

// cancellationsMaxAge is how old the list may be by which a message counts as not cancelled.
const cancellationsMaxAge = time.Second

// cancellations tells sub --skip-cancelled which messages of a topic are cancelled.
type cancellations struct {
	list        func(ctx context.Context, partition uint16, from uint64) (protocol.CancelledResult, error)
	byPartition map[uint16]*cancelledRange
}

// cancelledRange is the latest list of a partition.
type cancelledRange struct {
	protocol.CancelledResult
	from     uint64
	listedAt time.Time
}

func newCancellations(inv *invocation.Invocation, c *client.Client, topic string) *cancellations {
	list := func(ctx context.Context, partition uint16, from uint64) (protocol.CancelledResult, error) {
		ctx, cancel := inv.RequestContext(ctx)
		defer cancel()
		return clienthook.ListCancelled(ctx, c, topic, partition, from)
	}
	return &cancellations{list: list, byPartition: map[uint16]*cancelledRange{}}
}

// has reports whether m is cancelled.
func (c *cancellations) has(ctx context.Context, m *client.StoredMessage) (bool, error) {
	r := c.byPartition[m.Partition]
	if r == nil || m.Sequence < r.from || m.Sequence >= r.Next || time.Since(r.listedAt) > cancellationsMaxAge {
		result, err := c.list(ctx, m.Partition, m.Sequence)
		if err != nil {
			return false, fmt.Errorf("--skip-cancelled: %w", err)
		}
		r = &cancelledRange{result, m.Sequence, time.Now()}
		c.byPartition[m.Partition] = r
	}
	return r.Has(m.Sequence), nil
}

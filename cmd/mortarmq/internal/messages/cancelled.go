package messages

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/internal/clienthook"
	"github.com/mortarmq/mortarmq/protocol"
)

// cancellationsMaxAge is how old the list may be by which a message counts as not cancelled.
const cancellationsMaxAge = time.Second

// cancellations tells a sub without a group which messages of its topic are cancelled.
type cancellations struct {
	lister      clienthook.CancelledLister
	byPartition map[uint16]*cancelledRange
	// expired is set by a timer when the oldest list is too old, which saves reading the clock for each message.
	expired atomic.Bool
}

// cancelledRange is the latest list of a partition.
type cancelledRange struct {
	protocol.CancelledResult
	from uint64
}

func newCancellations(lister clienthook.CancelledLister) *cancellations {
	return &cancellations{lister: lister, byPartition: map[uint16]*cancelledRange{}}
}

// has reports whether a message is cancelled.
func (c *cancellations) has(ctx context.Context, partition uint16, sequence uint64) (bool, error) {
	if c.expired.Load() {
		c.expired.Store(false)
		clear(c.byPartition)
	}
	r := c.byPartition[partition]
	if r == nil || sequence < r.from || sequence >= r.Next {
		result, err := c.lister.List(ctx, partition, sequence)
		if err != nil {
			return false, fmt.Errorf("listing the cancelled messages (--include-cancelled skips that): %w", err)
		}
		if len(c.byPartition) == 0 {
			time.AfterFunc(cancellationsMaxAge, func() { c.expired.Store(true) })
		}
		r = &cancelledRange{result, sequence}
		c.byPartition[partition] = r
	}
	return r.Has(sequence), nil
}

// Package cancelled tells which of a Reader's messages are cancelled.
package cancelled

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
)

// maxAge is how old the list may be by which a message counts as not cancelled.
const maxAge = time.Second

// lister is what client.Internal.NewCancelledLister returns.
type lister interface {
	List(ctx context.Context, partition uint16, from uint64) (protocol.CancelledResult, error)
	Close()
}

// Set is the cancelled messages of a topic. It belongs to the goroutine that calls the Reader's Next.
type Set struct {
	lister      lister
	byPartition map[uint16]*listedRange
	// expired is set by a timer when the oldest list is too old, which saves reading the clock for each message.
	expired atomic.Bool
}

// listedRange is the latest list of a partition.
type listedRange struct {
	protocol.CancelledResult
	from uint64
}

// Of returns the Set for the partitions of r. The caller closes it.
func Of(r *client.Reader) *Set {
	return &Set{lister: client.Internal.NewCancelledLister(r), byPartition: map[uint16]*listedRange{}}
}

// Close closes the Set's connections.
func (s *Set) Close() { s.lister.Close() }

// Has reports whether a message is cancelled.
func (s *Set) Has(ctx context.Context, partition uint16, sequence uint64) (bool, error) {
	if s.expired.Load() {
		s.expired.Store(false)
		clear(s.byPartition)
	}
	r := s.byPartition[partition]
	if r == nil || sequence < r.from || sequence >= r.Next {
		result, err := s.lister.List(ctx, partition, sequence)
		if err != nil {
			return false, fmt.Errorf("listing the cancelled messages: %w", err)
		}
		if len(s.byPartition) == 0 {
			time.AfterFunc(maxAge, func() { s.expired.Store(true) })
		}
		r = &listedRange{result, sequence}
		s.byPartition[partition] = r
	}
	return r.Has(sequence), nil
}

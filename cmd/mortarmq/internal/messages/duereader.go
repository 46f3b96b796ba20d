package messages

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"math"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/internal/container"
)

// maxWithheld bounds the memory for messages that are not due yet, in bytes.
const maxWithheld = 256 << 20

// clockSlack is how far a timestamp may be ahead of the broker's clock before the clock counts as set back.
const clockSlack = 5 * time.Second

// storedSource is the part of client.Reader that a dueReader uses.
type storedSource interface {
	Next(context.Context) (client.StoredMessage, error)
	Buffered() bool
	BrokerTime() time.Time
}

// dueReader returns each message once it is due by the broker's clock. Later messages overtake a delayed one.
type dueReader struct {
	source     storedSource
	limit      int // of bytes; reading pauses there
	beforeWait func() error
	note       func(format string, args ...any)
	// isCancelled, if set, leaves messages out. It sees a delayed message twice: when it is read, and when it is due.
	isCancelled func(ctx context.Context, partition uint16, sequence uint64) (bool, error)

	withheld container.Heap[*withheldMessage]
	bytes    int
	// the latest plausible timestamp; it never decreases, which keeps equal delays in order
	horizon             time.Time
	exhausted           bool
	toldDelay, toldFull bool
}

type withheldMessage struct {
	client.StoredMessage
	due  time.Time
	size int
}

// Before implements container.HeapItem.
func (m *withheldMessage) Before(other *withheldMessage) bool {
	return cmp.Or(m.due.Compare(other.due), cmp.Compare(m.Sequence, other.Sequence)) < 0
}

// Moved implements container.HeapItem.
func (*withheldMessage) Moved(int) {}

// next returns io.EOF when the source has ended and nothing is withheld.
func (d *dueReader) next(ctx context.Context) (m client.StoredMessage, err error) {
	for ctx.Err() == nil {
		wait := time.Duration(math.MaxInt64)
		if len(d.withheld) > 0 {
			wait = d.withheld[0].due.Sub(d.source.BrokerTime())
		} else if d.exhausted {
			return m, io.EOF
		}
		if wait <= 0 {
			first := d.withheld.Pop()
			d.bytes -= first.size
			if skip, err := d.skips(ctx, &first.StoredMessage); !skip {
				return first.StoredMessage, err
			}
			continue
		}
		skip := false
		if m, err = d.read(ctx, wait); err == nil {
			skip, err = d.skips(ctx, &m)
		}
		switch {
		case skip:
		case errors.Is(err, io.EOF):
			d.exhausted = true
		case errors.Is(err, errWaitOver):
		case err != nil || m.Delay == 0:
			return m, err
		default:
			d.withhold(m) // even if it is due, so that it cannot overtake an earlier one
		}
	}
	return m, ctx.Err()
}

func (d *dueReader) skips(ctx context.Context, m *client.StoredMessage) (bool, error) {
	if d.isCancelled == nil {
		return false, nil
	}
	return d.isCancelled(ctx, m.Partition, m.Sequence)
}

var errWaitOver = errors.New("a withheld message is due")

// read waits for the source's next message, or only waits if none can be taken.
func (d *dueReader) read(ctx context.Context, wait time.Duration) (m client.StoredMessage, err error) {
	paused := d.exhausted || d.bytes >= d.limit
	if !paused && d.source.Buffered() {
		return d.source.Next(ctx)
	}
	if err := d.beforeWait(); err != nil {
		return m, err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, wait, errWaitOver)
	defer cancel()
	if paused {
		<-ctx.Done()
	} else if m, err = d.source.Next(ctx); err == nil || !errors.Is(err, ctx.Err()) {
		return m, err
	}
	return m, context.Cause(ctx)
}

// dueTime returns when m is due. As in a group, a timestamp from a clock that was ahead does not lengthen the wait.
func (d *dueReader) dueTime(m *client.StoredMessage) time.Time {
	if t := d.source.BrokerTime().Add(clockSlack); t.After(d.horizon) {
		d.horizon = t
	}
	if m.StoredAt.After(d.horizon) {
		return d.horizon.Add(m.Delay)
	}
	return m.StoredAt.Add(m.Delay)
}

// detach copies m's bytes, which would otherwise keep a whole response in memory, and returns the memory that m takes.
func detach(m *client.StoredMessage) int {
	const messageOverhead, headerOverhead = 256, 48
	m.Key, m.Value = bytes.Clone(m.Key), bytes.Clone(m.Value)
	size := messageOverhead + len(m.Key) + len(m.Value) + len(m.Properties.Tag) + len(m.Properties.ID)
	for i, h := range m.Properties.Headers {
		m.Properties.Headers[i].Value = bytes.Clone(h.Value)
		size += headerOverhead + len(h.Name) + len(h.Value)
	}
	return size
}

func (d *dueReader) withhold(m client.StoredMessage) {
	size, due := detach(&m), d.dueTime(&m)
	d.withheld.Push(&withheldMessage{m, due, size})
	d.bytes += size
	if !d.toldDelay && due.After(d.source.BrokerTime()) {
		d.toldDelay = true
		d.note("waiting to print delayed messages: sequence %d of partition %d is due at %s",
			m.Sequence, m.Partition, due.Format(time.RFC3339))
	}
	if !d.toldFull && d.bytes >= d.limit {
		d.toldFull = true
		d.note("warning: delayed messages fill %s, so reading pauses until some are due; use --from to skip them",
			cli.Bytes(uint64(d.limit)))
	}
}

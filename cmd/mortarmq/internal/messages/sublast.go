package messages

import (
	"cmp"
	"context"
	"errors"
	"io"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/container"
)

// maxLastBytes bounds the memory for the messages of --last, which are sorted before they are printed.
const maxLastBytes = 256 << 20

// agedMessage orders messages by when they were stored. Within a partition that is the order of their sequences.
type agedMessage struct {
	client.StoredMessage
	size int
}

// Before implements container.HeapItem.
func (m *agedMessage) Before(other *agedMessage) bool {
	return cmp.Or(m.StoredAt.Compare(other.StoredAt), cmp.Compare(m.Sequence, other.Sequence),
		cmp.Compare(m.Partition, other.Partition)) < 0
}

// Moved implements container.HeapItem.
func (*agedMessage) Moved(int) {}

// newest keeps the n newest of the messages that it is given.
type newest struct {
	n        uint64
	maxBytes int
	heap     container.Heap[*agedMessage] // the oldest first
	bytes    int
}

// add reports whether m is among the newest so far.
func (k *newest) add(m client.StoredMessage) (kept bool, err error) {
	aged := &agedMessage{StoredMessage: m}
	if uint64(len(k.heap)) == k.n {
		if aged.Before(k.heap[0]) {
			return false, nil
		}
		k.bytes -= k.heap.Pop().size
	}
	aged.size = detach(&aged.StoredMessage)
	k.bytes += aged.size
	if k.bytes > k.maxBytes {
		return false, exit.Usagef("--last %d needs more than %s of memory: use a smaller number, or --from",
			k.n, cli.Bytes(uint64(k.maxBytes)))
	}
	k.heap.Push(aged)
	return true, nil
}

type visitor func(client.StoredMessage) error

// rangeReader reads the messages in some ranges, and returns those ranges as far as they still exist.
type rangeReader func(want []client.PartitionRange, visit visitor) ([]client.PartitionRange, error)

// collect reads backwards from the end of each partition until it has the newest messages. One step is enough unless
// sequences have gaps, as in a compacted topic.
func (k *newest) collect(ends []client.PartitionRange, read rangeReader) error {
	counts := map[uint16]uint64{}
	complete := map[uint16]bool{} // no earlier message of the partition can be among the newest
	visit := func(m client.StoredMessage) error {
		kept, err := k.add(m)
		if counts[m.Partition]++; !kept || counts[m.Partition] >= k.n {
			complete[m.Partition] = true
		}
		return err
	}
	for step := k.n; ; step = min(step, 1<<60) * 4 {
		var want []client.PartitionRange
		starts := map[uint16]uint64{}
		for _, p := range ends {
			if p.Last > 0 && !complete[p.Partition] {
				p.Start = p.Last - min(step, p.Last) + 1
				want, starts[p.Partition] = append(want, p), p.Start
			}
		}
		if len(want) == 0 {
			return nil
		}
		found, err := read(want, visit)
		if err != nil {
			return err
		}
		ends = nil
		for _, p := range found {
			if p.Start == starts[p.Partition] && p.Last >= p.Start { // otherwise retention has removed the rest
				ends = append(ends, client.PartitionRange{Partition: p.Partition, Last: p.Start - 1})
			}
		}
	}
}

// lastSource returns the newest messages before a Reader's position, oldest first, and then the Reader's.
type lastSource struct {
	*client.Reader
	backlog container.Heap[*agedMessage]
}

// withLast puts the o.last newest messages in front of r, which must start at the end of the topic. Those
// that are skipped do not count.
func withLast(ctx context.Context, inv *invocation.Invocation, c *client.Client, r *client.Reader,
	o *subOptions, skips func(context.Context, *client.StoredMessage) (bool, error)) (*lastSource, error) {
	read := func(want []client.PartitionRange, visit visitor) ([]client.PartitionRange, error) {
		opening, cancel := inv.RequestContext(ctx)
		defer cancel()
		back, err := c.NewReader(opening, o.topic, client.ReaderOptions{Ranges: want})
		if err != nil {
			return nil, inv.BrokerError(err)
		}
		defer back.Close()
		for {
			m, err := back.Next(ctx)
			if errors.Is(err, io.EOF) {
				return back.Ranges(), nil
			}
			skip := false
			if err == nil {
				skip, err = skips(ctx, &m)
			}
			if err != nil {
				return nil, inv.BrokerError(err)
			}
			if skip {
				continue
			}
			if err := visit(m); err != nil {
				return nil, err
			}
		}
	}
	k := newest{n: o.last, maxBytes: maxLastBytes}
	err := k.collect(r.Ranges(), read)
	return &lastSource{r, k.heap}, err
}

// Buffered implements storedSource.
func (s *lastSource) Buffered() bool { return len(s.backlog) > 0 || s.Reader.Buffered() }

// Next implements storedSource.
func (s *lastSource) Next(ctx context.Context) (client.StoredMessage, error) {
	if len(s.backlog) > 0 {
		return s.backlog.Pop().StoredMessage, nil
	}
	return s.Reader.Next(ctx)
}

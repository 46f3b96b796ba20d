package backup

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/mortarmq/mortarmq/protocol"
)

// Together with the size of a response, which is normally at most 4 MiB, these bound the memory of a run.
const (
	// parallelWriters is how many partitions are written at once, so that the flushes of small files overlap.
	parallelWriters = 8
	// queuedSpans is how many responses may wait for a partition's writer.
	queuedSpans = 2
)

// spanQueue carries a partition's records to its writer.
type spanQueue struct {
	spans chan span
	// keepLastFile is set before spans is closed. It is false if the run has failed.
	keepLastFile bool
}

// copyPartitions adds the missing records of the cut's partitions. It fetches them in order, one request at a time.
// Each partition has a goroutine that hashes, writes and flushes meanwhile.
func (r *run) copyPartitions(ctx context.Context, c *cut) error {
	writers, ctx := errgroup.WithContext(ctx)
	writers.SetLimit(parallelWriters)
	var failed, gone error
	for i := 0; i < len(c.Partitions) && failed == nil; i++ {
		p := &c.Partitions[i]
		w := partitionWriter{dir: r.dir, cluster: c.ClusterID, p: p, h: r.have[p.dir()]}
		q := &spanQueue{spans: make(chan span, queuedSpans)}
		writers.Go(func() error { return w.writeAll(ctx, q) })
		err := r.fetch(ctx, c, i, q.spans)
		if errors.Is(err, protocol.CodeBackupDataGone) {
			gone = err // copy the other partitions anyway, so that the next cut is soon done
		} else {
			failed = err
		}
		q.keepLastFile = failed == nil || errors.Is(failed, protocol.CodeBackupCutGone)
		close(q.spans)
	}
	// A writer's error comes first, because it has canceled the fetching.
	if err := cmp.Or(writers.Wait(), failed, gone); err != nil {
		return err
	}
	for i := range c.Partitions {
		p := &c.Partitions[i]
		p.Files = slices.Clone(r.have[p.dir()].files)
	}
	return nil
}

// fetch sends the records that the directory lacks of one of the cut's partitions to spans. The partition's files are
// its writer's from the first span on.
func (r *run) fetch(ctx context.Context, c *cut, item int, spans chan<- span) error {
	p := &c.Partitions[item]
	h := r.have[p.dir()]
	end := h.end()
	from := max(p.First, end)
	if end == 0 {
		h.confirmed = true
	} else if !h.confirmed {
		from-- // read the last record again: a source that was rolled back has other records under the same sequences
	}
	continues := end == 0
	return c.readRecords(ctx, item, from, func(s span) error {
		if !h.confirmed {
			s, h.confirmed = s.after(h.files[len(h.files)-1])
		}
		if continues = continues || (h.confirmed && s.first == end); !continues {
			return r.otherSource("%v has a different message at sequence %d", p, from)
		}
		if len(s.data) == 0 {
			return nil
		}
		r.advance(s.last.next-max(s.first, p.First), len(s.data))
		select {
		case spans <- s:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	})
}

// after returns s without its first record, and whether that record is the last one of f.
func (s span) after(f File) (span, bool) {
	r, _ := parseRecord(s.data) // a span is valid
	s.data, s.first = s.data[len(r.data):], r.next
	return s, r.first == f.LastRecord && r.next == f.Next && r.crc == f.LastCRC
}

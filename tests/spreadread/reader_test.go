package spreadread

import (
	"context"
	"errors"
	"io"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// read takes n messages, none of which y may have seen.
func (r *rig) read(reader *client.Reader, y *tally, n int) {
	r.Helper()
	want := y.count() + n
	for range n {
		m, err := reader.Next(r.ctx)
		r.ok(err)
		y.add(m.Partition, m.Sequence, m.Value)
	}
	if y.count() != want {
		r.Fatalf("%d different messages, want %d", y.count(), want)
	}
}

func TestReader_ReadsTheSelectedPartitionsToTheirEnds(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{}, 2, 1, 2)
	r.publish(10, 0, 1, 2)
	for _, c := range []struct{ selected, want []uint16 }{{nil, []uint16{0, 1, 2, 3, 4}}, {[]uint16{4, 1}, []uint16{1, 4}}} {
		reader, err := r.client.NewReader(r.ctx, topic, client.ReaderOptions{From: client.AtSequence(4), Partitions: c.selected, StopAtEnd: true})
		r.ok(err)
		var want []client.PartitionRange
		for _, p := range c.want {
			want = append(want, client.PartitionRange{Partition: p, Start: 4, Last: 10})
		}
		if got := reader.Ranges(); !slices.Equal(got, want) {
			t.Errorf("ranges %v, want %v", got, want)
		}
		r.read(reader, r.tally(), 7*len(want))
		if _, err := reader.Next(r.ctx); !errors.Is(err, io.EOF) {
			t.Errorf("at the end: %v", err)
		}
		r.ok(reader.Close())
	}
	if _, err := r.client.NewReader(r.ctx, topic, client.ReaderOptions{Partitions: []uint16{5}}); !errors.Is(err, protocol.CodeUnknownPartition) {
		t.Errorf("a partition beyond the last share: %v", err)
	}
}

func TestReader_ResumesAReplicaGroupWithoutGapsOrRepeats(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{}, 1, 2)
	reader, err := r.client.NewReader(r.ctx, topic, client.ReaderOptions{})
	r.ok(err)
	y := r.tally()
	r.publish(10, 0, 1)
	r.read(reader, y, 30)

	r.groups[0].Kill()
	r.publish(10, 1)
	r.read(reader, y, 20)
	r.refusedBy("g0", func(ctx context.Context) error {
		_, err := r.client.NewReader(ctx, topic, client.ReaderOptions{StopAtEnd: true})
		return err
	})
	rest, err := r.client.NewReader(r.ctx, topic, client.ReaderOptions{Partitions: []uint16{2}})
	r.ok(err)
	r.read(rest, r.tally(), 20)
	r.ok(rest.Close())
	if _, err := rest.Next(r.ctx); !errors.Is(err, client.ErrClosed) {
		t.Errorf("after Close: %v", err)
	}

	r.ok(r.groups[0].Restart(r.ctx))
	r.publish(10, 0)
	r.read(reader, y, 10)
	r.ok(r.groups.Delete(r.ctx, r.route))
	if _, err := reader.Next(r.ctx); !errors.Is(err, client.ErrUnknownTopic) {
		t.Errorf("after the deletion: %v", err)
	}
}

func TestFind_PagesThroughAllSharesAndIsNeverPartial(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{}, 2, 1, 2)
	r.publish(3, 0, 1, 2)
	clients, token := []*client.Client{r.client, r.dial(1)}, ""
	for _, limit := range []int{1, 4, 6, 100} { // 6 ends a page with a share
		y, opts := r.tally(), client.FindOptions{Key: []byte("k"), Limit: limit}
		var got []uint16
		for page := 0; page == 0 || opts.Continue != ""; page++ {
			result, err := clients[page%2].Find(r.ctx, topic, opts)
			if r.ok(err); len(result.Messages) > limit {
				t.Fatalf("%d messages with a limit of %d", len(result.Messages), limit)
			}
			for _, m := range result.Messages {
				y.add(m.Partition, m.Sequence, m.Value)
				got = append(got, m.Partition)
			}
			if opts.Continue = result.Continue; opts.Continue != "" {
				token = opts.Continue
			}
		}
		if len(got) != 15 || y.count() != 15 || !slices.IsSorted(got) {
			t.Errorf("limit %d: messages of partitions %v", limit, got)
		}
	}
	_, err := r.client.Declare(r.ctx, "plain", client.DeclareOptions{})
	r.ok(err)
	_, err = r.groups.Spread(r.ctx, "other", 2, 1, 2)
	r.ok(err)
	for _, name := range []string{"plain", "other"} {
		if _, err := r.client.Find(r.ctx, name, client.FindOptions{Key: []byte("k"), Continue: token}); !errors.Is(err, client.ErrInvalidSearch) {
			t.Errorf("another topic's token in %q: %v", name, err)
		}
	}

	r.groups[1].Kill()
	r.refusedBy("g1", func(ctx context.Context) error {
		_, err := r.client.Find(ctx, topic, client.FindOptions{Key: []byte("k")})
		return err
	})
	result, err := r.client.Find(r.ctx, topic, client.FindOptions{Key: []byte("k"), Partitions: []uint16{1, 3}})
	if r.ok(err); len(result.Messages) != 6 || result.Messages[5].Partition != 3 {
		t.Errorf("in the other groups: %+v", result)
	}
}

func TestTrace_AsksTheShareOfThePartition(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{}, 2, 2)
	r.publish(1, 1)
	_, err := r.client.DeclareGroup(r.ctx, topic, "g", client.GroupOptions{})
	r.ok(err)
	trace, err := r.client.Trace(r.ctx, topic, 3, 1, client.TraceOptions{})
	if r.ok(err); len(trace.Groups) != 1 || trace.Groups[0].State != protocol.TraceWaiting {
		t.Errorf("trace: %+v", trace)
	}
	for partition, want := range map[uint16]error{1: client.ErrNoSuchMessage, 4: protocol.CodeUnknownPartition} {
		if _, err := r.client.Trace(r.ctx, topic, partition, 1, client.TraceOptions{}); !errors.Is(err, want) {
			t.Errorf("partition %d: %v, want %v", partition, err, want)
		}
	}
}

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
	"github.com/mortarmq/mortarmq/tests/harness/spreadtest"
)

// read takes n messages, none of which y may have seen.
func (r *rig) read(reader *client.Reader, y *spreadtest.Tally, n int) {
	r.Helper()
	want := y.Count() + n
	for range n {
		m, err := reader.Next(r.Ctx)
		r.OK(err)
		y.Add(m.Partition, m.Sequence, m.Value)
	}
	if y.Count() != want {
		r.Fatalf("%d different messages, want %d", y.Count(), want)
	}
}

func TestReader_ReadsTheSelectedPartitionsToTheirEnds(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{}, 2, 1, 2)
	r.Publish(10, 0, 1, 2)
	for _, c := range []struct{ selected, want []uint16 }{{nil, []uint16{0, 1, 2, 3, 4}}, {[]uint16{4, 1}, []uint16{1, 4}}} {
		reader, err := r.Client.NewReader(r.Ctx, topic, client.ReaderOptions{From: client.AtSequence(4), Partitions: c.selected, StopAtEnd: true})
		r.OK(err)
		var want []client.PartitionRange
		for _, p := range c.want {
			want = append(want, client.PartitionRange{Partition: p, Start: 4, Last: 10})
		}
		if got := reader.Ranges(); !slices.Equal(got, want) {
			t.Errorf("ranges %v, want %v", got, want)
		}
		r.read(reader, r.Tally(), 7*len(want))
		if _, err := reader.Next(r.Ctx); !errors.Is(err, io.EOF) {
			t.Errorf("at the end: %v", err)
		}
		r.OK(reader.Close())
	}
	if _, err := r.Client.NewReader(r.Ctx, topic, client.ReaderOptions{Partitions: []uint16{5}}); !errors.Is(err, protocol.CodeUnknownPartition) {
		t.Errorf("a partition beyond the last share: %v", err)
	}
}

func TestReader_ResumesAReplicaGroupWithoutGapsOrRepeats(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{}, 1, 2)
	reader, err := r.Client.NewReader(r.Ctx, topic, client.ReaderOptions{})
	r.OK(err)
	y := r.Tally()
	r.Publish(10, 0, 1)
	r.read(reader, y, 30)

	r.Groups[0].Kill()
	r.Publish(10, 1)
	r.read(reader, y, 20)
	r.RefusedBy("g0", func(ctx context.Context) error {
		_, err := r.Client.NewReader(ctx, topic, client.ReaderOptions{StopAtEnd: true})
		return err
	})
	rest, err := r.Client.NewReader(r.Ctx, topic, client.ReaderOptions{Partitions: []uint16{2}})
	r.OK(err)
	r.read(rest, r.Tally(), 20)
	r.OK(rest.Close())
	if _, err := rest.Next(r.Ctx); !errors.Is(err, client.ErrClosed) {
		t.Errorf("after Close: %v", err)
	}

	r.OK(r.Groups[0].Restart(r.Ctx))
	r.Publish(10, 0)
	r.read(reader, y, 10)
	r.OK(r.Groups.Delete(r.Ctx, r.Route))
	if _, err := reader.Next(r.Ctx); !errors.Is(err, client.ErrUnknownTopic) {
		t.Errorf("after the deletion: %v", err)
	}
}

func TestFind_PagesThroughAllSharesAndIsNeverPartial(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{}, 2, 1, 2)
	r.Publish(3, 0, 1, 2)
	clients, token := []*client.Client{r.Client, r.Dial(1)}, ""
	for _, limit := range []int{1, 4, 6, 100} { // 6 ends a page with a share
		y, opts := r.Tally(), client.FindOptions{Key: []byte("k"), Limit: limit}
		var got []uint16
		for page := 0; page == 0 || opts.Continue != ""; page++ {
			result, err := clients[page%2].Find(r.Ctx, topic, opts)
			r.OK(err)
			if len(result.Messages) > limit {
				t.Fatalf("%d messages with a limit of %d", len(result.Messages), limit)
			}
			for _, m := range result.Messages {
				y.Add(m.Partition, m.Sequence, m.Value)
				got = append(got, m.Partition)
			}
			opts.Continue = result.Continue
			if opts.Continue != "" {
				token = opts.Continue
			}
		}
		if len(got) != 15 || y.Count() != 15 || !slices.IsSorted(got) {
			t.Errorf("limit %d: messages of partitions %v", limit, got)
		}
	}
	_, err := r.Client.Declare(r.Ctx, "plain", client.DeclareOptions{})
	r.OK(err)
	_, err = r.Groups.Spread(r.Ctx, "other", 2, 1, 2)
	r.OK(err)
	for _, name := range []string{"plain", "other"} {
		if _, err := r.Client.Find(r.Ctx, name, client.FindOptions{Key: []byte("k"), Continue: token}); !errors.Is(err, client.ErrInvalidSearch) {
			t.Errorf("another topic's token in %q: %v", name, err)
		}
	}

	r.Groups[1].Kill()
	r.RefusedBy("g1", func(ctx context.Context) error {
		_, err := r.Client.Find(ctx, topic, client.FindOptions{Key: []byte("k")})
		return err
	})
	result, err := r.Client.Find(r.Ctx, topic, client.FindOptions{Key: []byte("k"), Partitions: []uint16{1, 3}})
	r.OK(err)
	if len(result.Messages) != 6 || result.Messages[5].Partition != 3 {
		t.Errorf("in the other groups: %+v", result)
	}
}

func TestTrace_AsksTheShareOfThePartition(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{}, 2, 2)
	r.Publish(1, 1)
	_, err := r.Client.DeclareGroup(r.Ctx, topic, "g", client.GroupOptions{})
	r.OK(err)
	trace, err := r.Client.Trace(r.Ctx, topic, 3, 1, client.TraceOptions{})
	r.OK(err)
	if len(trace.Groups) != 1 || trace.Groups[0].State != protocol.TraceWaiting {
		t.Errorf("trace: %+v", trace)
	}
	for partition, want := range map[uint16]error{1: client.ErrNoSuchMessage, 4: protocol.CodeUnknownPartition} {
		if _, err := r.Client.Trace(r.Ctx, topic, partition, 1, client.TraceOptions{}); !errors.Is(err, want) {
			t.Errorf("partition %d: %v, want %v", partition, err, want)
		}
	}
}

package messages

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
)

// gappyTopic is a topic in memory whose partitions have lost their oldest messages, and others in between.
type gappyTopic struct {
	oldest   []uint64
	ends     []client.PartitionRange
	messages []*agedMessage
	reads    int
}

func newGappyTopic(r *rand.Rand, keep float64) *gappyTopic {
	g := new(gappyTopic)
	for p := range uint16(1 + r.IntN(4)) {
		last, at := r.Uint64N(200), int64(0)
		g.oldest = append(g.oldest, 1+r.Uint64N(last+1))
		g.ends = append(g.ends, client.PartitionRange{Partition: p, Last: last})
		for seq := g.oldest[p]; seq <= last; seq++ {
			if at += r.Int64N(3); r.Float64() < keep {
				m := client.StoredMessage{Partition: p, Sequence: seq, StoredAt: time.UnixMilli(at)}
				g.messages = append(g.messages, &agedMessage{StoredMessage: m})
			}
		}
	}
	return g
}

func (g *gappyTopic) read(want []client.PartitionRange, visit visitor) ([]client.PartitionRange, error) {
	g.reads++
	for i := range want {
		p := &want[i]
		p.Start = min(max(p.Start, g.oldest[p.Partition]), p.Last+1)
		for _, m := range g.messages {
			if m.Partition != p.Partition || m.Sequence < p.Start || m.Sequence > p.Last {
				continue
			}
			if err := visit(m.StoredMessage); err != nil {
				return nil, err
			}
		}
	}
	return want, nil
}

func TestLast_FindsTheNewestMessagesDespiteGaps(t *testing.T) {
	for seed := range uint64(500) {
		r := rand.New(rand.NewPCG(seed, 0))
		keep := []float64{1, 0.5, 0.03}[seed%3]
		g, n := newGappyTopic(r, keep), 1+r.IntN(40)
		k := newest{n: uint64(n), maxBytes: maxLastBytes}
		if err := k.collect(g.ends, g.read); err != nil {
			t.Fatal(err)
		}
		if keep == 1 && g.reads > 1 {
			t.Errorf("seed %d: %d reads of a topic without gaps", seed, g.reads)
		}
		slices.SortFunc(g.messages, func(a, b *agedMessage) int {
			if a.Before(b) {
				return -1
			}
			return 1
		})
		want := g.messages[max(len(g.messages)-n, 0):]
		if len(k.heap) != len(want) {
			t.Fatalf("seed %d: %d messages, want %d", seed, len(k.heap), len(want))
		}
		for _, w := range want {
			if m := k.heap.Pop(); m.Partition != w.Partition || m.Sequence != w.Sequence {
				t.Fatalf("seed %d: got %d/%d, want %d/%d", seed, m.Partition, m.Sequence, w.Partition, w.Sequence)
			}
		}
	}
}

func TestLast_BoundsItsMemory(t *testing.T) {
	for n, want := range map[uint64]int{2: exit.OK, 3: exit.Usage} {
		k := newest{n: n, maxBytes: 25_000}
		var err error
		for seq := uint64(1); seq < 10 && err == nil; seq++ {
			_, err = k.add(client.StoredMessage{Sequence: seq, Value: make([]byte, 10_000)})
		}
		if (err == nil) != (want == exit.OK) || (err != nil && exit.Code(err) != want) {
			t.Errorf("--last %d: %v, want exit code %d", n, err, want)
		}
	}
}

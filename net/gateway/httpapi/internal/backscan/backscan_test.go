package backscan

import (
	"cmp"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

// topic has the messages of each partition. Retention has removed those before oldest.
type topic struct {
	partitions [][]client.StoredMessage
	oldest     []uint64
	ranges     []client.PartitionRange
	opens      int
}

// randomTopic has empty partitions, gaps of up to a billion sequences, equal times and, sometimes, large messages.
func randomTopic(rng *rand.Rand) *topic {
	t, large := new(topic), make([]byte, 1+rng.IntN(2)*3<<20)
	for p := range uint16(1 + rng.IntN(6)) {
		oldest := 1 + rng.Uint64N(100)
		last, ms := oldest-1, int64(0)
		var messages []client.StoredMessage
		for range rng.IntN(4) * rng.IntN(200) {
			if last, ms = last+1, ms+rng.Int64N(3); rng.IntN(100) == 0 {
				last += rng.Uint64N(1e9)
			}
			messages = append(messages, client.StoredMessage{
				Partition: p, Sequence: last, StoredAt: time.UnixMilli(ms), Value: large[:rng.IntN(len(large))],
			})
		}
		t.partitions, t.oldest = append(t.partitions, messages), append(t.oldest, oldest)
		t.ranges = append(t.ranges, client.PartitionRange{Partition: p, Start: 1, Last: last})
	}
	return t
}

type reader struct {
	ranges   []client.PartitionRange
	messages []client.StoredMessage
}

func (t *topic) open(_ context.Context, ranges []client.PartitionRange) (Reader, error) {
	t.opens++
	r := new(reader)
	for _, want := range ranges {
		for _, m := range t.partitions[want.Partition] {
			if want.Start <= m.Sequence && m.Sequence <= want.Last {
				r.messages = append(r.messages, m)
			}
		}
		want.Start = max(want.Start, t.oldest[want.Partition])
		r.ranges = append(r.ranges, want)
	}
	return r, nil
}

func (r *reader) Ranges() []client.PartitionRange { return r.ranges }
func (r *reader) Close() error                    { return nil }

func (r *reader) Next(context.Context) (m client.StoredMessage, err error) {
	if len(r.messages) == 0 {
		return m, io.EOF
	}
	m, r.messages = r.messages[0], r.messages[1:]
	return m, nil
}

func (t *topic) scanner(ranges []client.PartitionRange, expected, maxBytes int) *Scanner[client.StoredMessage] {
	return New(ranges, Options[client.StoredMessage]{
		Open: t.open, Select: func(m *client.StoredMessage) *client.StoredMessage { return m },
		Expected: expected, MaxBytes: maxBytes, Deadline: time.Now().Add(time.Hour),
	})
}

func TestScanner_PagesReturnEveryMessageOnceNewestFirst(t *testing.T) {
	for seed := range uint64(100) {
		rng := rand.New(rand.NewPCG(seed, 0))
		topic := randomTopic(rng)
		want := slices.Concat(topic.partitions...)
		slices.SortFunc(want, func(a, b client.StoredMessage) int {
			return cmp.Or(b.StoredAt.Compare(a.StoredAt), cmp.Compare(a.Partition, b.Partition), cmp.Compare(b.Sequence, a.Sequence))
		})
		for ranges := topic.ranges; len(ranges) > 0; {
			limit := 1 + rng.IntN(300)
			s := topic.scanner(ranges, limit, 64<<20)
			for range limit {
				e, err := s.Next(t.Context())
				if errors.Is(err, io.EOF) || errors.Is(err, ErrBudget) {
					break
				}
				if err != nil || len(want) == 0 || e.Selected.Partition != want[0].Partition || e.Selected.Sequence != want[0].Sequence {
					t.Fatalf("seed %d: wrong message with %d to go: %v", seed, len(want), err)
				}
				want = want[1:]
			}
			if slices.Equal(ranges, s.Remaining()) {
				t.Fatalf("seed %d: no progress in %v", seed, ranges)
			}
			ranges = s.Remaining()
		}
		if len(want) > 0 {
			t.Fatalf("seed %d: %d messages are missing", seed, len(want))
		}
	}
}

func TestScanner_ReadsLittleForAPageAndStopsAtItsBudget(t *testing.T) {
	topic := &topic{oldest: []uint64{1, 1}, partitions: make([][]client.StoredMessage, 2)}
	for p := range uint16(2) {
		for seq := range uint64(50_000) {
			m := client.StoredMessage{Partition: p, Sequence: seq + 1, StoredAt: time.UnixMilli(int64(seq))}
			topic.partitions[p] = append(topic.partitions[p], m)
		}
		topic.ranges = append(topic.ranges, client.PartitionRange{Partition: p, Start: 1, Last: 50_000})
	}
	s := topic.scanner(topic.ranges, 50, 20_000*messageOverhead)
	for n := 0; ; n++ {
		if n == 50 && (topic.opens != 1 || s.bytes > 110*messageOverhead) {
			t.Errorf("the first page took %d reads of %d bytes", topic.opens, s.bytes)
		}
		if _, err := s.Next(t.Context()); err != nil {
			if !errors.Is(err, ErrBudget) || n < 15_000 || n > 60_000 || topic.opens > 10 {
				t.Errorf("%v after %d messages and %d reads", err, n, topic.opens)
			}
			return
		}
	}
}

func TestScanner_SearchesLargeMessagesOfManyPartitionsInFewRequests(t *testing.T) {
	const partitions, each, size = 64, 3, 1_000_000
	topic, value := &topic{oldest: slices.Repeat([]uint64{1}, partitions)}, make([]byte, size)
	for p := range uint16(partitions) {
		var messages []client.StoredMessage
		for i := range uint64(each) {
			at := time.UnixMilli(int64(i)*partitions + int64(p))
			messages = append(messages, client.StoredMessage{Partition: p, Sequence: i + 1, StoredAt: at, Value: value})
		}
		topic.partitions = append(topic.partitions, messages)
		topic.ranges = append(topic.ranges, client.PartitionRange{Partition: p, Start: 1, Last: each})
	}
	requests, found, read := 0, 0, 0
	for ranges := topic.ranges; len(ranges) > 0; requests++ {
		s := topic.scanner(ranges, 50, 64<<20)
		for _, err := s.Next(t.Context()); err == nil; _, err = s.Next(t.Context()) {
			found++
		}
		ranges, read = s.Remaining(), read+s.bytes
	}
	if found != partitions*each || requests > 3 || read > 2*found*size {
		t.Errorf("%d messages took %d requests and %d bytes", found, requests, read)
	}
}

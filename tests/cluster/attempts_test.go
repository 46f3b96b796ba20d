package cluster

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/engine/deadletter"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// Messages that failed under one leader get the rest of their attempts under the next one, and no others; the one that the
// leader's end interrupts doesn't count. The consumer is told nothing: it rejoins by itself.
func TestKilledLeader_AttemptsGoOnWhereTheyWere(t *testing.T) {
	t.Parallel()
	r := start(t, nil)
	c := r.client()
	r.declare(c, "t")
	const most = 5
	r.publish(c, "t", "poison", most-1, 10)
	var k *client.Consumer
	r.do("join", func(ctx context.Context) (err error) {
		k, err = c.NewConsumer(ctx, "t", "g", client.ConsumerOptions{GroupSettings: fmt.Appendf(nil, `{"max_attempts":%d,"retry":[10]}`, most)})
		return err
	})
	failed := map[uint64]int{}
	// next takes a message and checks that it comes with the failures that it has.
	next := func() *client.Message {
		m := site.Receive(t, k)
		if int(m.Attempt) != failed[m.Sequence]+1 {
			t.Fatalf("message %d comes as attempt %d after %d failures", m.Sequence, m.Attempt, failed[m.Sequence])
		}
		return m
	}
	fail := func(m *client.Message) {
		if err := m.Nack(protocol.NackRetryNow); err != nil {
			t.Fatalf("message %d: %v", m.Sequence, err)
		}
		failed[m.Sequence]++
	}
	// Message n fails n times, and is at the consumer once more when the leader is killed.
	var open []*client.Message
	for len(open) < most-1 {
		m := next()
		if failed[m.Sequence] == int(m.Sequence) {
			open = append(open, m)
		} else {
			fail(m)
		}
	}
	old := r.Leader()
	before := r.owners(old)
	r.Kill(old)

	left := 0
	for _, m := range open {
		left += most - failed[m.Sequence]
	}
	for range left {
		fail(next())
	}
	for _, m := range open {
		if m.Active() {
			t.Errorf("message %d of the killed leader counts as the consumer's still", m.Sequence)
		}
	}
	leader := r.Leader(others(old)...)
	if after := r.owners(leader); !slices.Equal(before, after) {
		t.Errorf("the partition moved: %v, then %v", before, after)
	}
	r.Launch(old)
	var d *client.Consumer
	r.do("read the dead letters", func(ctx context.Context) (err error) {
		d, err = c.NewConsumer(ctx, protocol.DLQPrefix+"g", "look", client.ConsumerOptions{})
		return err
	})
	var letters []uint64
	for range open {
		m := site.Receive(t, d)
		var e deadletter.Envelope
		if _, err := e.Decode(m.Value); err != nil {
			t.Fatal(err)
		}
		if e.Attempts != most {
			t.Errorf("the dead letter of message %d speaks of %d attempts", e.Sequence, e.Attempts)
		}
		letters = append(letters, e.Sequence)
		r.do("acknowledge", m.AckSync)
	}
	slices.Sort(letters)
	if want := []uint64{1, 2, 3, 4}; !slices.Equal(letters, want) {
		t.Errorf("dead letters of %v, want %v", letters, want)
	}
	r.do("leave", d.Close)
	r.do("leave", k.Close)
}

// owners returns who has the partitions of group g, as a node that leads says.
func (r *rig) owners(node int) (o []owner) {
	r.t.Helper()
	g, err := r.Node(node).GroupState("t", "g")
	if err != nil {
		r.t.Fatal(err)
	}
	for _, p := range g.Partitions {
		o = append(o, owner{p.Member, p.OwnershipEpoch})
	}
	return o
}

package kafkatxn

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"
)

// attempt is a transaction as its producer sees it.
type attempt struct {
	// name is the key of its offset. Its partitions have a topic of their own.
	name  string
	topic uint16
	// steps counts the requests that have succeeded: two partitions, the offset and the end.
	steps  int
	commit bool
}

// client is a correct producer: it repeats a request until it has a result, and starts again when it is fenced.
type client struct {
	Caller
	*attempt
	result *Code
}

type world struct {
	*rig
	v2       bool // the clients use version 2 of the protocol
	random   *rand.Rand
	clients  []*client
	attempts []*attempt
	// delayed has copies of the requests of version 2 that ended a transaction. They may arrive at any later time.
	delayed []func()
}

func (w *world) act(c *client) {
	if c.result != nil {
		switch *c.result {
		case pending:
			return
		case OK:
			if c.attempt != nil {
				c.steps++
			}
		case Busy, Unavailable:
		case InvalidState:
			if !w.v2 || c.steps != 3 || !c.commit {
				w.Fatalf("%+v in %+v is in an invalid state", c.Caller, c.attempt)
			}
			c.commit = false // it has timed out
		case Fenced, UnknownProducer:
			if c.attempt == nil || w.random.IntN(2) == 0 {
				c.Producer = NoProducer
			}
			c.attempt, c.result = nil, w.start(w.init(&c.Caller))
			return
		default:
			w.Fatalf("%+v in %+v got %d", c.Caller, c.attempt, *c.result)
		}
	}
	if c.attempt == nil && (c.result == nil || *c.result != OK) {
		c.result = w.start(w.init(&c.Caller))
		return
	}
	if c.attempt == nil || c.steps == 4 {
		n := len(w.attempts)
		c.attempt = &attempt{name: fmt.Sprint(n), topic: uint16(n), commit: w.random.IntN(4) > 0}
		w.attempts = append(w.attempts, c.attempt)
	}
	switch c.steps {
	case 0, 1:
		p := []Partition{{Topic: c.topic, Partition: uint16(c.steps)}}
		c.result = w.start(func(done func(Code)) { w.m.AddPartitions(c.Caller, p, done) })
	case 2:
		c.result = w.start(w.stage(c.Caller, c.name, "v"))
	default:
		if !w.v2 {
			c.result = w.start(w.end(c.Caller, c.commit))
			return
		}
		caller, commit := c.Caller, c.commit
		w.delayed = append(w.delayed, func() { w.start(w.endV2(new(caller), commit)) })
		c.result = w.start(w.endV2(&c.Caller, c.commit))
	}
}

func (w *world) run() {
	for range 2000 {
		switch n := w.random.IntN(100); {
		case n < 2:
			w.failover()
			for _, c := range w.clients {
				if c.result != nil && *c.result == pending {
					*c.result = Unavailable
				}
			}
		case n < 7:
			w.advance(time.Duration(w.random.Int64N(int64(timeout / 2))))
		case n < 55 && len(w.queue) > 0:
			if n < 12 {
				w.step(errRefused)
			} else {
				w.step(nil)
			}
		case n < 58:
			w.act(w.clients[2]) // the rival of the first client
		case n < 62 && len(w.delayed) > 0:
			w.delayed[max(0, len(w.delayed)-1-w.random.IntN(8))]()
		default:
			w.act(w.clients[n%2])
		}
	}
	w.settle()
	w.advance(timeout)
	w.settle()
}

// Two instances fight over one id, and a third has its own. Writes are refused and lost, and transactions time out.
func TestMachine_RandomRunsKeepTransactionsAtomic(t *testing.T) {
	var committed, interrupted int
	for seed := range uint64(300) {
		w := &world{rig: newRig(t), random: rand.New(rand.NewPCG(seed, 0))}
		for _, id := range []string{"a", "b", "a"} {
			w.clients = append(w.clients, &client{Caller: Caller{ID: id, Producer: NoProducer}})
		}
		w.v2 = seed%2 == 1
		first := w.producer("a")
		w.setEpoch(&first, fencingEpoch-5)
		w.run()
		if len(w.ranges) > 0 || len(w.m.stagedIndex.entriesByKey) > 0 || w.m.stagedIndex.totalBytes != 0 || len(w.m.entriesWithoutTxn) != w.m.IDs() {
			t.Fatalf("seed %d left %v open and %v unstable", seed, w.ranges, w.m.stagedIndex.entriesByKey)
		}
		visible := map[uint16]int{}
		for key, commit := range w.closed {
			if commit {
				visible[key.Partition.Topic]++
			}
		}
		for _, a := range w.attempts {
			_, moved := w.offsets[a.name]
			all, none := visible[a.topic] == 2 && moved, visible[a.topic] == 0 && !moved
			mayCommit, confirmed := a.commit && a.steps >= 3, a.commit && a.steps == 4
			if !((all && mayCommit) || (none && !confirmed)) {
				t.Fatalf("seed %d: %+v has %d committed ranges; offset moved: %v", seed, a, visible[a.topic], moved)
			}
			if all {
				committed++
			} else if a.commit && a.steps > 0 {
				interrupted++
			}
		}
	}
	if committed < 1000 || interrupted < 1000 {
		t.Errorf("only %d transactions committed, and %d were interrupted", committed, interrupted)
	}
}

package delivery

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/deadletter"
	"github.com/mortarmq/mortarmq/engine/delivery/dlq"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/protocol"
)

var (
	letterSeeds = flag.Int("letters.seeds", 1000, "number of seeds of the random test of ledger and dead letters")
	letterSteps = flag.Int("letters.steps", 1000, "steps per seed")
	letterFirst = flag.Int("letters.first", 0, "seeds to leave out before the first one")
	letterSeed  = flag.Uint64("letters.seed", 0, "run this seed only")
)

// messageName is a message by partition and sequence.
type messageName struct {
	partition uint16
	seq       uint64
}

// deadLetterRun is a seeded run of a group with poison messages: rejections, expired leases, lost connections, a
// dead-letter topic that cannot be written or created for a while, an unreadable disk, journals that commit
// independently, and crashes at any moment. The invariants are checked after each step.
type deadLetterRun struct {
	*rig
	seed uint64
	step int
	rnd  *rand.Rand
	max  int // attempts, 0: no maximum

	cl          *fakeClient
	sub         *Subscription
	got         []protocol.Msg
	pending     map[uint64]messageName // ACKs without a response
	rejects     map[uint64]messageName // rejections without a response
	unavailable map[uint64]messageName // rejections that got CodeDLQUnavailable

	acked        map[messageName]bool // an ACK got OK
	deadLettered map[messageName]int
	counted      int // the total of deadLettered
	attempts     map[messageName]uint16
	floors       [2]uint64
	trace        uint64
}

func (w *deadLetterRun) fatalf(format string, args ...any) {
	w.t.Helper()
	w.t.Fatalf("seed %d step %d: %s (reproduce with -letters.seed=%d)", w.seed, w.step, fmt.Sprintf(format, args...), w.seed)
}

func (w *deadLetterRun) addToTrace(v ...uint64) {
	for _, x := range v {
		w.trace = (w.trace ^ x) * 0x100000001b3
	}
}

func newDeadLetterRun(t *testing.T, seed uint64) *deadLetterRun {
	w := &deadLetterRun{seed: seed, rnd: rand.New(rand.NewPCG(seed, 11)), acked: map[messageName]bool{}, deadLettered: map[messageName]int{},
		attempts: map[messageName]uint16{}, unavailable: map[uint64]messageName{}}
	set := metadata.GroupSettings{MaxAttempts: uint16(1 + w.rnd.IntN(4)), Ordered: w.rnd.IntN(4) == 0}
	if w.rnd.IntN(4) == 0 {
		set.Retry, set.Delays = metadata.RetryList, []time.Duration{100 * time.Millisecond, 3 * time.Second}
	}
	if set.Ordered && w.rnd.IntN(2) == 0 {
		set.MaxAttempts = 0
	}
	w.rig = newRig(t, 2, func(o *Config) {
		o.TailCacheBytes, o.Seed, o.DefaultLease = int64(w.rnd.IntN(2)*8<<10+1), seed+1, 5*time.Second
	})
	w.meta.Group(rigGroup).Settings = set
	w.s.OnGroupConfigured(rigGroup)
	w.max = set.Attempts(5)
	w.connect()
	return w
}

func (w *deadLetterRun) connect() {
	w.cl, w.sub = w.subscribe(rigGroup, true, func(s *Subscription) { s.WindowMessages, s.WindowBytes = 65535, maxCreditBytes })
	w.got, w.pending, w.rejects = nil, map[uint64]messageName{}, map[uint64]messageName{}
}

func (w *deadLetterRun) disconnect(graceful bool) {
	w.check()
	w.sub.EndedCode = protocol.CodeUnknownMember
	w.s.CloseSub(w.sub, graceful)
	w.s.ForgetClient(w.cl)
	w.turn()
	w.check()
}

func (w *deadLetterRun) crash() {
	w.check()
	w.s.Close() // for its memory only
	w.store.dropReads()
	if w.rnd.IntN(2) == 0 {
		w.store.snapshots = nil
	}
	w.unavailable = map[uint64]messageName{} // request numbers start again
	w.restart()
	w.connect()
}

// commitSome commits all proposals, or only the ledger records, or only the dead letters, which may be in another
// journal.
func (w *deadLetterRun) commitSome() {
	j := w.journal
	letters, proposals := j.letters, j.proposals
	switch w.rnd.IntN(3) {
	case 0:
		j.letters = nil
		w.round()
		j.letters = append(letters, j.letters...)
	case 1:
		j.proposals = nil
		w.round()
		j.proposals = append(proposals, j.proposals...)
	default:
		w.round()
	}
	w.reportRefusals()
	w.turn()
}

func (w *deadLetterRun) reportRefusals() {
	refused := w.journal.refused
	w.journal.refused = nil
	for _, id := range refused {
		w.s.OnDeadLetterRefused(id, "refused by the test")
	}
}

// endRandomDelivery ends a random delivery in some way.
func (w *deadLetterRun) endRandomDelivery() {
	if len(w.got) == 0 {
		return
	}
	i := w.rnd.IntN(len(w.got))
	m := w.got[i]
	w.got = append(w.got[:i], w.got[i+1:]...)
	name := messageName{m.Partition, m.Sequence}
	switch k := w.rnd.IntN(10); {
	case k < 4:
		w.pending[w.cl.ack(&m, 0)] = name
	case k < 6:
		w.rejects[w.cl.nack(&m, protocol.NackReject)] = name
	case k < 8:
		w.cl.nack(&m, protocol.NackRetryLater)
	case k < 9:
		w.cl.nack(&m, protocol.NackRetryNow)
	default: // forgotten: its lease runs out
	}
}

// check takes the new messages and responses, and verifies the invariants.
func (w *deadLetterRun) check() {
	w.countDeadLetters()
	for _, m := range w.cl.take() {
		name := messageName{m.Partition, m.Sequence}
		w.addToTrace(uint64(m.Partition), m.Sequence, uint64(m.Attempt))
		switch {
		case w.acked[name]:
			w.fatalf("%v was acknowledged and is delivered again", name)
		case w.max > 0 && int(m.Attempt) > w.max:
			w.fatalf("%v: attempt %d of %d", name, m.Attempt, w.max)
		case m.Attempt < w.attempts[name]:
			w.fatalf("%v: attempt %d after %d", name, m.Attempt, w.attempts[name])
		}
		w.attempts[name] = m.Attempt
		w.got = append(w.got, m)
	}
	for req, name := range w.pending {
		if w.cl.responses[req] == nil {
			continue
		}
		if w.cl.response(req) == nil {
			w.acked[name] = true
		}
		delete(w.pending, req)
	}
	for req, name := range w.rejects {
		if w.cl.responses[req] == nil {
			continue
		}
		switch err := w.cl.response(req); {
		case err == nil && w.deadLettered[name] != 1:
			w.fatalf("the rejection of %v was answered with OK, it has %d letters", name, w.deadLettered[name])
		case errors.Is(err, protocol.CodeDLQUnavailable):
			w.unavailable[req] = name
		}
		delete(w.rejects, req)
	}
	w.checkCounters()
}

// countDeadLetters counts the dead letters that are stored.
func (w *deadLetterRun) countDeadLetters() {
	for _, stored := range w.store.letters {
		for ; w.counted < len(stored); w.counted++ {
			var e deadletter.Envelope
			value, err := e.Decode(stored[w.counted].Value)
			if err != nil {
				w.fatalf("%v", err)
			}
			name := messageName{e.Partition, e.Sequence}
			w.addToTrace(e.Sequence, uint64(e.Attempts))
			w.deadLettered[name]++
			if w.deadLettered[name] > 1 {
				w.fatalf("%v has two letters", name)
			}
			if w.acked[name] {
				w.fatalf("%v was acknowledged and has a letter", name)
			}
			if string(value) != string(w.store.records[e.Partition][e.Sequence-1].Value) {
				w.fatalf("the letter of %v is not the message", name)
			}
			if e.Reason != deadletter.ReasonRejected && int(e.Attempts) != w.max {
				w.fatalf("%v has a letter after %d attempts of %d", name, e.Attempts, w.max)
			}
		}
	}
}

func (w *deadLetterRun) checkCounters() {
	g := w.stats()
	if g.Published != g.Acknowledged+g.Dropped+g.InFlight+g.Waiting || g.DLQ > g.Dropped || int(g.Dropped) > w.counted {
		w.fatalf("%+v with %d letters", g, w.counted)
	}
	for i, rd := range w.s.groups[rigGroup].readerSets[0].readers {
		floor := uint64(rd.cur.Floor())
		if floor < w.floors[i] {
			w.fatalf("the floor of partition %d went from %d back to %d", i, w.floors[i], floor)
		}
		w.floors[i] = floor
	}
	if n := w.d.deadLetterWriter.Load().Active; n < 0 || n > dlq.MaxActive {
		w.fatalf("%d letters under way", n)
	}
}

func (w *deadLetterRun) run(steps int) {
	for w.step = range steps {
		switch k := w.rnd.IntN(100); {
		case k < 12:
			w.publish(uint16(w.rnd.IntN(2)), []byte(fmt.Sprint(w.seed, w.step)))
		case k < 15:
			w.d.onRoundsWritten(w.journal.number)
		case k < 40:
			w.commitSome()
		case k < 46:
			w.completeReads()
		case k < 54:
			w.advanceTime(time.Duration(w.rnd.IntN(3000)) * time.Millisecond)
		case k < 55:
			w.disconnect(w.rnd.IntN(2) == 0)
			w.connect()
		case k < 57:
			w.crash()
		case k < 58:
			w.d.saveCursorCheckpoint(w.d.ledger)
		case k < 60:
			w.toggleFault(w.rnd.IntN(6))
		default:
			w.endRandomDelivery()
			w.turn()
		}
		w.check()
	}
	w.drain()
}

// toggleFault starts one of three faults if k is below 3, and otherwise ends them all.
func (w *deadLetterRun) toggleFault(k int) {
	switch k {
	case 0:
		w.journal.refuse = "no space"
	case 1:
		w.createTopicErr = protocol.CodeMetadataReadOnly
	case 2:
		w.store.err = errors.New("bad sector")
	default:
		w.journal.refuse, w.createTopicErr, w.store.err = "", nil, nil
	}
}

// drain is the liveness phase: all faults end and the consumer acknowledges everything.
func (w *deadLetterRun) drain() {
	w.toggleFault(5)
	// An ordered group is served one message at a time.
	for range 400 + 2*(len(w.store.records[0])+len(w.store.records[1])) {
		w.step++
		for i := range w.got {
			m := &w.got[i]
			w.pending[w.cl.ack(m, 0)] = messageName{m.Partition, m.Sequence}
		}
		w.got = w.got[:0]
		w.turn()
		w.completeReads()
		w.commit()
		w.check()
		if g := w.stats(); g.Lag == 0 && g.Waiting == 0 && g.InFlight == 0 {
			w.checkEnd()
			return
		}
		w.advanceTime(time.Second)
	}
	w.fatalf("not at the end: %+v, dead letters %+v", w.stats(), w.d.deadLetterWriter.Load())
}

// checkEnd checks that each message is either acknowledged or dead-lettered.
func (w *deadLetterRun) checkEnd() {
	total := 0
	for _, records := range w.store.records {
		total += len(records)
	}
	g := w.stats()
	if int(g.Published) != total || int(g.Dropped) != w.counted || g.DLQ != g.Dropped || int(g.Acknowledged) != total-w.counted {
		w.fatalf("at the end %+v of %d messages with %d letters", g, total, w.counted)
	}
	for req, name := range w.unavailable {
		if w.deadLettered[name] != 1 {
			w.fatalf("the rejection %d of %v was answered with 0x0031, and it has %d letters in the end", req, name, w.deadLettered[name])
		}
	}
	if o := w.d.deadLetterWriter.Load(); o.Unfinished+o.Proposed+o.Active+o.ReadRetries != 0 || o.ProposedBytes != 0 {
		w.fatalf("something is left: %+v", o)
	}
	w.disconnect(true)
	w.s.Close()
	w.completeReads()
	if n := w.pool.InUse(); n != 0 {
		w.fatalf("%d bytes are still in use", n)
	}
}

func TestLetters_RandomLivesEndWithEachMessageAcknowledgedOrInOneLetter(t *testing.T) {
	if *letterSeed != 0 {
		newDeadLetterRun(t, *letterSeed).run(*letterSteps)
		return
	}
	n := *letterSeeds
	if testsize.Short(t) {
		n /= 20
	}
	for seed := range n {
		newDeadLetterRun(t, uint64(*letterFirst+seed)+1).run(*letterSteps)
	}
}

func TestLetters_RandomLivesReproduceBitForBit(t *testing.T) {
	a, b := newDeadLetterRun(t, 42), newDeadLetterRun(t, 42)
	a.run(1500)
	b.run(1500)
	if a.trace != b.trace {
		t.Fatal("two runs of one seed differ")
	}
}

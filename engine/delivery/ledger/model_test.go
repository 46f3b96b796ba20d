package ledger

import (
	"bytes"
	"flag"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
)

var (
	modelSeeds = flag.Int("model.seeds", 1000, "number of seeds of the model test")
	modelSteps = flag.Int("model.steps", 1000, "steps per seed of the model test")
	modelFirst = flag.Int("model.first", 0, "seeds to leave out before the first one of the model test")
	modelSeed  = flag.Uint64("model.seed", 0, "run this seed only")
)

// simulation drives the cursors of a book, and an oracle for each, through the same random events: deliveries; ACKs and
// NACKs that are lost, late, repeated or wrong; owners that join, leave and disconnect; time; resets; retention;
// records that commit late; and crashes that lose uncommitted records.
type simulation struct {
	t         *testing.T
	seed      uint64
	step      int
	rnd       *rand.Rand
	opts      Options
	roomLimit int
	room      *Room
	book      *Book
	models    []*cursorModel
	byCursor  map[*Cursor]*cursorModel
	now       time.Duration
	wallMs    uint64
	fx        Effects
	id        DeliveryID
	epoch     uint64
	proposed  [][]byte // not committed yet
	follower  *Book    // only applies committed records
	snap      []byte
	log       [][]byte // committed since snap
	burst     int      // bounds what is published, or delivered, at a time
	trace     uint64   // a hash of everything that happened, for reproduction
}

// cursorModel is a cursor with its oracle and what the simulation expects of it.
type cursorModel struct {
	key   Key
	c     *Cursor
	o     *oracle
	opts  Options
	floor Sequence
	// idle: it had nothing to offer when it was asked, and has not been reported as ready since.
	idle bool
	// deferLimitHit: MayDefer refused, and the cursor has not been reported as ready since.
	deferLimitHit bool
	// highestMaxAttempts is the highest MaxAttempts that the cursor ever had, or 0 if it was ever unlimited.
	highestMaxAttempts int
	// changed: its settings are not those that it began with.
	changed bool
}

func (w *simulation) fatalf(format string, args ...any) {
	w.t.Helper()
	w.t.Fatalf("seed %d step %d: %s (reproduce with -model.seed=%d)", w.seed, w.step, fmt.Sprintf(format, args...), w.seed)
}

func (w *simulation) addToTrace(v ...uint64) {
	for _, x := range v {
		w.trace = (w.trace ^ x) * 0x100000001b3
	}
}

func newSimulation(t *testing.T, seed uint64) *simulation {
	w := &simulation{t: t, seed: seed, rnd: rand.New(rand.NewPCG(seed, 7)), opts: DefaultOptions(), wallMs: 1_700_000_000_000, now: second}
	w.opts.MaxAttempts = []int{1, 3, 5, 0}[w.rnd.IntN(4)]
	w.opts.MaxOpen = []int{8, 64, 1000}[w.rnd.IntN(3)]
	w.opts.Ordered = w.rnd.IntN(8) == 0
	w.roomLimit = []int{1000, 100, 60, 40, 20, 1}[w.rnd.IntN(6)]
	w.burst = []int{4, 30}[w.rnd.IntN(16)/15]
	w.room = NewRoom(w.roomLimit)
	w.book = NewBook(rand.NewPCG(seed, 9), w.room)
	w.follower = NewBook(nil, nil)
	w.book.Restore(w.now, w.wallMs, &w.fx)
	for i := range 1 + w.rnd.IntN(6) {
		s := &cursorModel{key: Key{Group: group, Topic: topic, Partition: uint16(i), Member: uint64(i / 2)}, opts: w.opts, highestMaxAttempts: w.opts.MaxAttempts}
		s.o = newOracle(&s.opts)
		s.c = w.book.Open(s.key, &s.opts, 0)
		s.o.pendingSeeks = []Sequence{0}
		w.models = append(w.models, s)
	}
	w.indexCursors()
	w.propose()
	w.commitAll()
	return w
}

func (w *simulation) indexCursors() {
	w.byCursor = map[*Cursor]*cursorModel{}
	for _, s := range w.models {
		w.byCursor[s.c] = s
	}
}

func (w *simulation) modelOf(k Key) *cursorModel {
	return w.models[slices.IndexFunc(w.models, func(s *cursorModel) bool { return s.key == k })]
}

func (w *simulation) propose() {
	for w.book.Pending() {
		rec := w.book.AppendRecord(nil, w.wallMs)
		if len(rec) == 0 {
			return
		}
		w.proposed = append(w.proposed, rec)
	}
}

func (w *simulation) commitAll() {
	for len(w.proposed) > 0 {
		w.commit()
	}
}

// commit applies the oldest proposed record to the leader, the follower and the oracles.
func (w *simulation) commit() {
	if len(w.proposed) == 0 {
		return
	}
	rec := w.proposed[0]
	w.proposed = w.proposed[1:]
	w.log = append(w.log, rec)
	w.addToTrace(uint64(len(rec)), uint64(rec[len(rec)-1]))
	if err := w.book.Apply(rec, w.now, &w.fx); err != nil {
		w.fatalf("%v", err)
	}
	var fx Effects
	if err := w.follower.Apply(rec, 0, &fx); err != nil {
		w.fatalf("another node: %v", err)
	}
	var it Item
	for d := NewDecoder(rec); d.Next(&it); {
		s := w.modelOf(it.Key)
		s.o.apply(&it, w.now)
		if it.Kind == KindStart {
			s.floor = it.Floor
		}
	}
	w.checkEffects(false)
}

// checkEffects checks what the book has reported. With all, every exhausted and parked message must be among it.
func (w *simulation) checkEffects(all bool) {
	for _, c := range w.fx.Ready {
		w.byCursor[c].idle, w.byCursor[c].deferLimitHit = false, false
	}
	exhausted, parked := map[*oracleMsg]bool{}, map[*oracleMsg]bool{}
	for _, e := range w.fx.Exhausted {
		m := w.byCursor[e.Cursor].o.msgs[e.Sequence]
		if exhausted[m] = true; m == nil || m.status != sExhausted || e.Failures != m.failures || e.Reason != m.reason {
			w.fatalf("%v: message %d is reported as exhausted: %+v, but is %+v", e.Cursor.key, e.Sequence, e, m)
		}
		m.notAfter = -1 // reported
	}
	for _, e := range w.fx.Parked {
		m := w.byCursor[e.Cursor].o.msgs[e.Sequence]
		if parked[m] = true; m == nil || m.status != sParked || e.Letters != m.deadLetterEnd || e.Failures != m.failures {
			w.fatalf("%v: message %d is reported as parked: %+v, but is %+v", e.Cursor.key, e.Sequence, e, m)
		}
	}
	for _, s := range w.models {
		for seq, m := range s.o.msgs {
			if m.status == sExhausted && !exhausted[m] && (all || m.notAfter != -1) {
				w.fatalf("%v: message %d is exhausted and was not reported", s.key, seq)
			}
			if m.status == sParked && !parked[m] && all {
				w.fatalf("%v: message %d is parked and was not reported", s.key, seq)
			}
		}
	}
	w.fx.Reset()
}

// mayOpen reports whether, according to the oracles, a cursor may open a fresh message.
func (w *simulation) mayOpen(s *cursorModel) bool {
	handed := 0
	for _, s := range w.models {
		handed += s.o.activeCount()
	}
	return s.o.activeCount() < min(s.opts.MaxOpen, max(guaranteedOpenPerCursor, w.roomLimit-handed))
}

// mayDefer reports whether, according to the oracles, a cursor may defer a fresh message.
func (w *simulation) mayDefer(s *cursorModel) bool {
	late := 0
	for _, s := range w.models {
		late += s.o.count[sDeferred]
	}
	return s.o.count[sDeferred] < max(guaranteedOpenPerCursor, w.roomLimit-late)
}

func (w *simulation) deliver(s *cursorModel) {
	o := s.o
	seq, attempt, ok := s.c.Peek(w.now)
	if !ok {
		s.idle = true
		if o.owner == (Owner{}) || len(o.pendingSeeks) > 0 || (s.opts.Ordered && o.open() > 0) {
			return
		}
		if o.next <= o.last && o.skipTo == 0 && w.mayOpen(s) {
			w.fatalf("%v: nothing is offered, but %d is fresh and %d are open", s.key, o.next, o.open())
		}
		for seq, m := range o.msgs {
			if (m.status == sWaiting || m.status == sDeferred) && m.notAfter <= w.now && o.suspectInFlight() == nil {
				w.fatalf("%v: nothing is offered, but %d waits since %v", s.key, seq, m.notAfter)
			}
		}
		return
	}
	s.idle = false // the caller keeps asking until it has nothing
	if o.owner == (Owner{}) || len(o.pendingSeeks) > 0 {
		w.fatalf("%v: message %d is offered to %+v while %d moves are under way", s.key, seq, o.owner, len(o.pendingSeeks))
	}
	w.id++
	m := o.msgs[seq]
	switch {
	case m != nil && ((m.status != sWaiting && m.status != sDeferred) || m.notBefore > w.now):
		w.fatalf("%v: message %d is delivered, but it is %v until %v", s.key, seq, m.status, m.notBefore)
	case m == nil && (seq != o.next || seq > o.last || o.skipTo != 0 || !w.mayOpen(s)):
		w.fatalf("%v: message %d is delivered, next is %d, last %d, skipped up to %d, %d are open", s.key, seq, o.next, o.last, o.skipTo, o.open())
	case s.opts.Ordered && seq != o.floor()+1:
		w.fatalf("%v: ordered group: message %d is delivered before %d", s.key, seq, o.floor()+1)
	}
	if may := m == nil || (m.failures == 0 && !m.deferred && m.id == 0); may && !s.c.Deferrable(seq) {
		w.fatalf("%v: message %d, %+v, can't be deferred", s.key, seq, m)
	} else if s.c.Deferrable(seq) && w.rnd.IntN(8) == 0 {
		if may := s.c.MayDefer(seq); may != (m != nil || w.mayDefer(s)) {
			w.fatalf("%v: message %d, %+v, may be deferred: %t", s.key, seq, m, may)
		} else if may {
			w.deferMessage(s, seq, m)
		} else {
			s.deferLimitHit = true
		}
		return
	}
	s.c.Take(seq, w.id, w.now)
	w.addToTrace(uint64(seq), uint64(attempt), uint64(w.id))
	if m == nil {
		m = o.add(seq, sLeased)
	}
	m.suspect = m.failures > 0 && s.opts.MaxAttempts > 0 && m.failures+1 >= s.opts.MaxAttempts &&
		(m.reason == ReasonConnection || m.reason == ReasonExpired)
	if other := o.suspectInFlight(); m.suspect && other != nil && !s.changed {
		w.fatalf("%v: message %d is delivered for the last time beside another one: %+v", s.key, seq, other)
	}
	if int(attempt) != m.failures+1 || (s.highestMaxAttempts > 0 && int(attempt) > s.highestMaxAttempts) || attempt < m.attempt {
		w.fatalf("%v: message %d: attempt %d after %d failures, the one before was %d, maximum %d", s.key, seq, attempt, m.failures, m.attempt, s.highestMaxAttempts)
	}
	m.attempt = attempt
	o.setStatus(m, sLeased)
	m.previousID, m.id, m.until = m.id, w.id, w.now+s.opts.Lease
}

// deferMessage defers a message for a random time.
func (w *simulation) deferMessage(s *cursorModel, seq Sequence, m *oracleMsg) {
	left := time.Duration(w.rnd.Int64N(int64(30 * second)))
	s.c.Defer(seq, w.id, left, w.now, w.wallMs)
	w.addToTrace(uint64(seq), uint64(left))
	if m == nil {
		m = s.o.add(seq, sDeferred)
	}
	s.o.setStatus(m, sDeferred)
	m.deferred, m.notBefore, m.notAfter = true, w.now+left, w.now+left+deadlineQuantum
}

// settle tries to end a delivery. One call in ten picks a message in any state, and some use a stale or invented
// delivery id or a wrong epoch.
func (w *simulation) settle(s *cursorModel) {
	o := s.o
	seq, m := o.pick(w.rnd, sLeased)
	if w.rnd.IntN(10) == 0 {
		if all := o.sorted(func(*oracleMsg) bool { return true }); len(all) > 0 {
			seq = all[w.rnd.IntN(len(all))]
			m = o.msgs[seq]
		}
	}
	if m == nil {
		return
	}
	id, epoch := m.id, o.owner.Epoch
	want := Settling
	if m.status != sLeased {
		want = UnknownDelivery
	}
	switch w.rnd.IntN(12) {
	case 0:
		id, want = id+1<<40, UnknownDelivery
	case 1:
		epoch++
	case 2:
		if m.previousID != 0 {
			id, want = m.previousID, UnknownDelivery
		}
	}
	if epoch != o.owner.Epoch || o.owner == (Owner{}) {
		want = StaleOwner
	}
	if len(o.pendingSeeks) > 0 {
		want = UnknownDelivery
	}
	var got Verdict
	switch k := w.rnd.IntN(11); {
	case k == 10:
		if got = s.c.Release(seq, id, epoch); got == Released {
			o.setStatus(m, sWaiting)
			got, s.idle, m.notBefore, m.notAfter = Settling, false, 0, w.now
		}
	case k < 6:
		if got = s.c.Ack(seq, id, epoch, false, false, w.now); got == Settling {
			o.setStatus(m, sAcking)
		}
	case k < 7:
		if got = s.c.Ack(seq, id, epoch, true, false, w.now); got == Renewed {
			got, m.until = Settling, max(m.until, w.now+s.opts.Lease)
		}
	default:
		if got = s.c.Nack(seq, id, epoch, k == 7, k == 9, w.now); got == Settling {
			o.setStatus(m, sFailing)
		}
	}
	w.addToTrace(uint64(seq), uint64(got))
	if got != want {
		w.fatalf("%v: message %d (%v, delivery %d): verdict %d, want %d", s.key, seq, m.status, m.id, got, want)
	}
}

// cumulative acknowledges, or renews, everything up to a message.
func (w *simulation) cumulative(s *cursorModel) {
	o := s.o
	all := o.sorted(func(m *oracleMsg) bool { return m.id != 0 })
	if len(all) == 0 || o.owner == (Owner{}) {
		return
	}
	seq := all[w.rnd.IntN(len(all))]
	id := o.msgs[seq].id
	if w.rnd.IntN(4) == 0 {
		id -= min(id-1, DeliveryID(w.rnd.IntN(20)))
	}
	progress := w.rnd.IntN(3) == 0
	want := UnknownDelivery
	for at, m := range o.msgs {
		if at > seq || m.status != sLeased || m.id > id || len(o.pendingSeeks) > 0 {
			continue
		}
		if progress {
			m.until, want = max(m.until, w.now+s.opts.Lease), Renewed
		} else {
			o.setStatus(m, sAcking)
			want = Settling
		}
	}
	if got := s.c.Ack(seq, id, o.owner.Epoch, progress, true, w.now); got != want {
		w.fatalf("%v: cumulative ACK of %d: verdict %d, want %d", s.key, seq, got, want)
	}
}

// advance moves both clocks forward without a Tick, which the delivery loop calls only at the end of its turn.
func (w *simulation) advance(d time.Duration) {
	w.now += d
	w.wallMs += uint64(d.Milliseconds())
}

// pauseClock lets real time pass while the clock of leases and retries is stopped.
func (w *simulation) pauseClock(d time.Duration) {
	w.wallMs += uint64(d.Milliseconds())
	w.book.LeftOut(d)
	w.book.Tick(w.now, &w.fx) // as at the end of every turn
	for _, s := range w.models {
		for _, m := range s.o.msgs {
			if m.status == sDeferred {
				m.notBefore, m.notAfter = m.notBefore-d, max(w.now, m.notAfter-d)+deadlineQuantum
			}
		}
	}
	w.checkEffects(false)
}

func (w *simulation) tick(d time.Duration) {
	w.advance(d)
	if w.rnd.IntN(50) == 0 {
		w.wallMs = uint64(int64(w.wallMs) + (w.rnd.Int64N(3)-1)*3_600_000)
	}
	if next := w.book.Tick(w.now, &w.fx); next >= 0 && next <= w.now {
		w.fatalf("at %v the next deadline is %v", w.now, next)
	}
	for _, s := range w.models {
		for seq, m := range s.o.msgs {
			if m.status != sLeased || len(s.o.pendingSeeks) > 0 {
				continue
			}
			switch e := s.c.openSet.openEntry(seq); {
			case e.state == failing && m.until <= w.now:
				s.o.setStatus(m, sFailing)
			case e.state == failing:
				w.fatalf("%v: the lease of message %d ended at %v, not %v", s.key, seq, w.now, m.until)
			case m.until+deadlineQuantum < w.now:
				w.fatalf("%v: the lease of message %d did not end at %v", s.key, seq, m.until)
			}
		}
	}
	w.checkEffects(false)
}

func (w *simulation) changeOwner(s *cursorModel) {
	s.idle = false
	switch w.rnd.IntN(4) {
	case 0:
		s.c.Lost(w.now)
		if len(s.o.pendingSeeks) == 0 {
			s.o.endLeases(sFailing, w.now)
		}
	case 1:
		s.c.Return()
		s.o.endLeases(sWaiting, w.now)
		s.c.Disown(s.o.owner.Epoch)
		s.o.owner = Owner{}
	default:
		w.own(s)
	}
}

func (w *simulation) own(s *cursorModel) {
	s.idle = false
	w.epoch++
	s.o.owner = Owner{Member: w.rnd.Uint64N(5) + 1, Epoch: w.epoch}
	s.c.Own(s.o.owner)
	s.o.endLeases(sWaiting, w.now)
}

// stepDeadLetter takes the next step, Park or Drop, with messages that are out of attempts.
func (w *simulation) stepDeadLetter(s *cursorModel) {
	o := s.o
	still := len(o.pendingSeeks) > 0
	if seq, m := o.pick(w.rnd, sParked); m != nil {
		if s.c.Parked(seq) == still || s.c.Drop(seq) == still || s.c.Drop(seq) {
			w.fatalf("%v: parked message %d can't be dropped once", s.key, seq)
		}
		if !still {
			o.setStatus(m, sDroppingParked)
		}
	}
	seq, m := o.pick(w.rnd, sExhausted)
	switch {
	case m == nil:
	case w.rnd.IntN(2) == 0:
		if s.c.Park(seq, 7) == still || s.c.Park(seq, 7) {
			w.fatalf("%v: message %d can't be parked once", s.key, seq)
		}
		if !still {
			o.setStatus(m, sParking)
		}
	default:
		if s.c.Drop(seq) == still || s.c.Drop(seq) {
			w.fatalf("%v: message %d can't be dropped once", s.key, seq)
		}
		if !still {
			o.setStatus(m, sDropping)
		}
	}
}

// removeByRetention drops waiting or fresh messages as if retention had removed them.
func (w *simulation) removeByRetention(s *cursorModel) {
	o := s.o
	if seq, m := o.pick(w.rnd, []status{sWaiting, sDeferred}[w.rnd.IntN(2)]); m != nil && w.rnd.IntN(2) == 0 {
		if gone := s.c.Discard(seq); gone != (len(o.pendingSeeks) == 0) {
			w.fatalf("%v: message %d is discarded: %t", s.key, seq, gone)
		} else if gone {
			o.setStatus(m, sDropping)
		}
		return
	}
	if n := o.last + 1 - o.next; o.next <= o.last && len(o.pendingSeeks) == 0 && o.skipTo == 0 {
		first := o.next + Sequence(w.rnd.Uint64N(uint64(n)+1))
		s.c.Skip(first)
		if first > o.next {
			o.skipTo = first
		}
	}
}

// seek resets a cursor to a random floor. Its earlier uncommitted events are discarded or have no effect.
func (w *simulation) seek(s *cursorModel) {
	floor := Sequence(w.rnd.Uint64N(uint64(s.o.last) + 1))
	if s.c.eventQueue == nil || !s.c.eventQueue.startQueued {
		s.o.pendingSeeks = append(s.o.pendingSeeks, floor)
	}
	s.c.Seek(floor)
}

// configure gives a cursor other settings.
func (w *simulation) configure(s *cursorModel) {
	s.idle, s.changed = false, true
	s.opts.MaxAttempts = []int{1, 3, 5, 0}[w.rnd.IntN(4)]
	s.opts.Ordered = w.rnd.IntN(3) == 0
	s.opts.Lease = []time.Duration{second, 30 * second}[w.rnd.IntN(2)]
	if s.opts.MaxAttempts == 0 || (s.highestMaxAttempts > 0 && s.opts.MaxAttempts > s.highestMaxAttempts) {
		s.highestMaxAttempts = s.opts.MaxAttempts
	}
	s.c.Configure(&s.opts)
}

// crash loses the uncommitted records, and recovers from the snapshot and the records after it.
func (w *simulation) crash() {
	for range w.rnd.IntN(len(w.proposed) + 1) {
		w.commit() // durable, but not yet reported as committed
	}
	w.proposed = nil
	w.room = NewRoom(w.roomLimit)
	book := NewBook(rand.NewPCG(w.seed, w.rnd.Uint64()), w.room)
	if w.snap != nil {
		if err := book.Load(w.snap); err != nil {
			w.fatalf("%v", err)
		}
	}
	for _, r := range w.log {
		if err := book.Apply(r, 0, &w.fx); err != nil {
			w.fatalf("replay: %v", err)
		}
	}
	w.fx.Reset()
	w.book = book
	for _, s := range w.models {
		s.c, s.idle = book.Cursor(s.key), false
		s.c.Configure(&s.opts)
	}
	w.indexCursors()
	book.Restore(w.now, w.wallMs, &w.fx)
	for _, s := range w.models {
		s.c.Committed(s.o.last)
		s.o.crash(s.c.Next(), w.now)
		for seq, m := range s.o.msgs {
			if e := s.c.openSet.openEntry(seq); e != nil && e.state == deferred { // the crash may have lost a later DELIVER
				if m.status != sWaiting || !m.deferred || m.failures > 0 {
					w.fatalf("%v: message %d is deferred, but %+v", s.key, seq, m)
				}
				s.o.setStatus(m, sDeferred)
			}
		}
	}
	w.checkEffects(true)
}

func (w *simulation) snapshot() {
	w.snap = w.book.AppendSnapshot(nil, w.now, w.wallMs)
	w.log = nil
	again := NewBook(nil, nil)
	if err := again.Load(w.snap); err != nil {
		w.fatalf("%v", err)
	}
	if b := again.AppendSnapshot(nil, 0, 0); !bytes.Equal(b, w.snap) {
		w.fatalf("the snapshot of a loaded snapshot differs")
	}
}

func (w *simulation) check() {
	open := 0
	for _, s := range w.models {
		w.checkNumbers(s)
		w.checkWindow(s)
		open += s.c.openSet.openCount
		if s.idle && wouldOffer(s.c, w.now) && !w.room.canWakeWaiter() {
			w.fatalf("%v has something to offer and was not reported as ready", s.key)
		}
		if s.deferLimitHit && w.mayDefer(s) && !w.room.canWakeWaiter() && s.c.Recorded() {
			w.fatalf("%v has room for more deferred messages and was not reported as ready", s.key)
		}
	}
	if open != w.room.Open() {
		w.fatalf("%d messages are open, the room counts %d", open, w.room.Open())
	}
}

// wouldOffer is Peek without its side effect of registering the cursor as a waiter, which would hide a missing
// registration.
func wouldOffer(c *Cursor, now time.Duration) bool {
	if !c.Recorded() || c.openSet.owner == (Owner{}) {
		return false
	}
	if e := c.retries.nextEntryToOffer(); e != nil && c.book.dueTime(e) <= now {
		return true
	}
	return c.openSet.nextFresh <= c.lastCommittedSeq && c.pendingSkipEnd == 0 &&
		(!c.openSet.opts.Ordered || c.openSet.openCount == 0) &&
		c.openSet.nonDeferredCount() <
			min(c.openSet.opts.MaxOpen, c.book.openLimits.nonDeferredQuota.cursorLimit(c.openSet.opts.MaxOpen))
}

func (w *simulation) checkNumbers(s *cursorModel) {
	o, st := s.o, s.c.Stats()
	if f := o.floor(); st.Floor != f || f < s.floor {
		w.fatalf("%v: floor %d, want %d, it was %d", s.key, st.Floor, f, s.floor)
	}
	s.floor = st.Floor
	n := &o.count
	if int(st.Acked) != n[sAcked] || int(st.Dropped) != n[sDropped]+n[sDeadLettered] ||
		int(st.DeadLettered) != n[sDeadLettered] {
		w.fatalf("%v: stats %+v, want %v", s.key, st, n)
	}
	if int(st.InFlight) != n[sLeased]+n[sAcking] {
		w.fatalf("%v: stats %+v, want %d leased + %d acking", s.key, st, n[sLeased], n[sAcking])
	}
	if st.Start+Sequence(st.Acked+st.Dropped+st.Unsettled) != o.last || st.Depth != uint64(o.last-o.floor()) {
		w.fatalf("%v: stats %+v do not add up to %d", s.key, st, o.last)
	}
	settled := o.floor()
	for _, r := range s.c.Unsettled(o.last) {
		for seq := settled + 1; seq < r.First; seq++ {
			if m := o.msgs[seq]; m == nil || !m.status.finished() {
				w.fatalf("%v: message %d does not count as unsettled, but is %+v", s.key, seq, m)
			}
		}
		for seq := r.First; seq <= min(r.Last, o.next-1); seq++ {
			if o.msgs[seq].status.finished() {
				w.fatalf("%v: message %d counts as unsettled, but is %+v", s.key, seq, o.msgs[seq])
			}
		}
		st.Unsettled -= uint64(r.Last - r.First + 1)
		settled = r.Last
	}
	if st.Unsettled != 0 {
		w.fatalf("%v: the ranges of what is unsettled lack %d messages", s.key, int64(st.Unsettled))
	}
	late := len(o.sorted(func(m *oracleMsg) bool { return m.deferred && !m.status.finished() })) // exempt from MaxOpen
	if s.c.openSet.openCount != o.open() || s.c.openSet.nonDeferredCount() > s.opts.MaxOpen+late {
		w.fatalf("%v: %d open messages, want %d", s.key, s.c.openSet.openCount, o.open())
	}
}

// stateOfStatus is the state that an entry must have for each status of the oracle.
var stateOfStatus = [...]messageState{sLeased: leased, sAcking: acking, sFailing: failing, sWaiting: waiting, sDeferred: deferred, sExhausted: exhausted,
	sParking: preparingDeadLetter, sParked: awaitingDeadLetter, sDropping: dropping, sDroppingParked: droppingDeadLettered}

func (w *simulation) checkWindow(s *cursorModel) {
	c, win := s.c, &s.c.openSet
	var counts [droppingDeadLettered + 1]int32
	retries := map[retryItem]bool{}
	if !reflect.ValueOf(&c.book.noRetries).Elem().IsZero() || !reflect.ValueOf(&c.book.noSpans).Elem().IsZero() {
		w.fatalf("a cursor has written to the empty state that all share")
	}
	for _, h := range []retryHeap{c.retries.waitingHeap, c.retries.suspectOrSetAsideHeap, c.retries.deferredHeap} {
		for i, r := range h {
			if retries[r] = true; i > 0 && r.Before(h[(i-1)/2]) {
				w.fatalf("%v: the retries are no heap: %v", s.key, h)
			}
		}
	}
	marked := make([]uint64, len(win.leaseBlocks))
	for p := win.head; p != win.tail; p++ {
		e := win.entryAt(p)
		counts[e.state]++
		if e.state == done {
			continue
		}
		if m := s.o.msgs[e.seq]; m == nil || m.status.finished() || stateOfStatus[m.status] != e.state {
			w.fatalf("%v: message %d has an entry in state %d, but is %+v", s.key, e.seq, e.state, m)
		}
		if e.state.awaitsDueTime() && !retries[retryItem{e.dueAt, e.seq}] {
			w.fatalf("%v: message %d waits for a retry that is not in the heap", s.key, e.seq)
		}
		if e.state == leased {
			slot := p & uint64(len(win.ring)-1)
			m := &win.leaseBlocks[slot/leaseBlockSize]
			marked[slot/leaseBlockSize] |= 1 << (slot % leaseBlockSize)
			if m.minDelivery > e.deliveryID || m.minDeadline > e.dueAt || (c.Recorded() && c.nextLeaseExpiry > e.dueAt) {
				w.fatalf("%v: message %d has delivery %d until %v, its mark says %+v, the cursor %v", s.key, e.seq, e.deliveryID, e.dueAt, m, c.nextLeaseExpiry)
			}
		}
	}
	for i, m := range win.leaseBlocks {
		if m.leasedBits != marked[i] {
			w.fatalf("%v: mark %d has %b, want %b", s.key, i, m.leasedBits, marked[i])
		}
	}
	if counts[done] = 0; counts != c.openSet.countByState || len(c.retries.waitingHeap)+len(c.retries.suspectOrSetAsideHeap)+len(c.retries.deferredHeap) > 2*int(c.openSet.countByState[waiting]+c.openSet.countByState[deferred])+int(c.openSet.countByState[leased])+2*leaseBlockSize {
		w.fatalf("%v: counts %v, found %v, %d in the heap", s.key, c.openSet.countByState, counts, len(c.retries.waitingHeap))
	}
	for _, o := range []*cursorHeap{&w.book.cursorsByWakeTime, &w.book.cursorsByDeferralTime, &w.room.nonDeferredQuota.waitingCursors, &w.room.deferredQuota.waitingCursors} {
		if index := c.heapIndexes[o.kind]; index > 0 &&
			(o.items[index-1].cursor != c || (index > 1 && o.items[index-1].Before(o.items[index/2-1]))) {
			w.fatalf("%v: the order %d is none at %d", s.key, o.kind, index)
		}
	}
}

func (w *simulation) run(steps int) {
	for w.step = range steps {
		s := w.models[w.rnd.IntN(len(w.models))]
		if w.rnd.IntN(4) == 0 {
			w.advance(time.Duration(w.rnd.Int64N(int64(second))))
		}
		switch k := w.rnd.IntN(1000); {
		case k < 150:
			s.o.last += Sequence(w.rnd.IntN(w.burst))
			if s.c.Committed(s.o.last) {
				s.idle = false
			}
		case k < 450:
			for range 1 + w.rnd.IntN(w.burst) {
				w.deliver(s)
			}
		case k < 640:
			w.settle(s)
		case k < 670:
			w.cumulative(s)
		case k < 760:
			w.propose()
		case k < 860:
			w.commit()
		case k < 920:
			w.tick(time.Duration(w.rnd.Int64N(int64(12 * second))))
		case k < 950:
			w.changeOwner(s)
		case k < 970:
			w.stepDeadLetter(s)
		case k < 976:
			w.removeByRetention(s)
		case k < 979:
			w.seek(s)
		case k < 981:
			w.configure(s)
		case k < 986:
			w.snapshot()
		case k < 991:
			w.crash()
		case k < 993:
			w.pauseClock(time.Duration(w.rnd.Int64N(int64(20 * second))))
		default:
			w.tick(time.Duration(w.rnd.Int64N(int64(second))))
		}
		w.tick(0)
		w.check()
	}
	w.drain()
}

// drain is the liveness phase: with consumers that acknowledge everything, everything ends.
func (w *simulation) drain() {
	left := 0
	for _, s := range w.models {
		w.own(s)
		left += len(s.o.msgs) + int(s.o.last)
	}
	for range 20 * (left + 10) {
		w.step++
		left = 0
		for _, s := range w.models {
			w.deliver(s)
			for _, seq := range s.o.sorted(func(m *oracleMsg) bool { return m.status == sLeased }) {
				if m := s.o.msgs[seq]; s.c.Ack(seq, m.id, s.o.owner.Epoch, false, false, w.now) == Settling {
					s.o.setStatus(m, sAcking)
				}
			}
			w.stepDeadLetter(s)
		}
		w.propose()
		w.commitAll()
		w.check()
		for _, s := range w.models {
			left += int(s.o.last - s.c.Floor())
		}
		if left == 0 {
			return
		}
		w.tick(second)
	}
	w.fatalf("%d messages are left at the end", left)
}

func TestLedger_RandomRunsAgreeWithTheOracle(t *testing.T) {
	if *modelSeed != 0 {
		newSimulation(t, *modelSeed).run(*modelSteps)
		return
	}
	n := *modelSeeds
	if testsize.Short(t) || raceBuild {
		n /= 10
	}
	for seed := range n {
		newSimulation(t, uint64(*modelFirst+seed)+1).run(*modelSteps)
	}
}

func TestLedger_RunsReproduceBitForBit(t *testing.T) {
	a, b := newSimulation(t, 42), newSimulation(t, 42)
	a.run(2000)
	b.run(2000)
	if a.trace != b.trace || !bytes.Equal(a.book.AppendSnapshot(nil, a.now, a.wallMs), b.book.AppendSnapshot(nil, b.now, b.wallMs)) {
		t.Fatal("two runs of one seed differ")
	}
}

package sim

import (
	"io"
	"math/rand/v2"
	"runtime/debug"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/protocol"
)

// Options configures a run.
type Options struct {
	Seed uint64
	// Logs is how many journals each node has, which are logs of their own, with the metadata in the first; 0 means 1.
	// If it is negative, the seed decides.
	Logs int
	// Log gets what the nodes log; nil: nothing.
	Log io.Writer
	// Faults is how long the phase of faults takes, Settle the bound of the second phase.
	Faults, Settle time.Duration
}

// Result is what a run has found.
type Result struct {
	// Failure is empty, or says which invariant was broken; Trace is what happened up to then.
	Failure, Trace string
	// Seen counts the faults and situations that occurred.
	Seen map[string]int
	// Simulated is how long the run took in simulated time.
	Simulated time.Duration
	// Acknowledged is the number of messages that were.
	Acknowledged int
	// Digest is a checksum of all that happened: two runs of one seed have the same.
	Digest uint64
}

const (
	partitions = 3
	// messagesEach bounds what a producer publishes while there are faults.
	messagesEach = 200
	topicName    = "orders"
)

// logsBySeed favors one journal, which is the cheapest to simulate.
var logsBySeed = [...]int{1, 1, 2, 1, 1, 2, 3}

// Run runs one seed.
func Run(o Options) Result {
	if o.Faults == 0 {
		o.Faults = 8 * time.Second
	}
	if o.Settle == 0 {
		o.Settle = 60 * time.Second
	}
	if o.Logs < 0 {
		o.Logs = logsBySeed[o.Seed%uint64(len(logsBySeed))]
		if o.Seed%plotRuns == plotLostJournal {
			o.Logs = max(o.Logs, 2)
		}
	}
	w := &world{seed: o.Seed, logs: max(o.Logs, 1), rng: rand.New(rand.NewPCG(o.Seed, 1)), seen: map[string]int{}}
	w.log, w.timers = o.Log, o.Seed%timerRuns == 2
	w.files = o.Seed%fileRuns == fileSeed
	if o.Seed%durabilityCheckEvery == 0 {
		w.durability = &durabilityCheck{}
	}
	for id := replica.NodeID(1); id <= 3; id++ {
		w.hosts = append(w.hosts, newHost(w, id, o.Log))
	}
	w.net = newNetwork(w)
	s := &scenario{w: w, r: newRecord(w), created: map[uint16]string{}, deleted: map[uint16]bool{}, churned: map[string]*churned{}}
	s.guarded(o)
	for _, h := range w.hosts {
		if h.node != nil {
			h.stop()
		}
		h.discard()
	}
	if o.Seed%standaloneRuns == standaloneSeed {
		w.beside("a standalone broker", runStandalone)
	}
	if o.Seed%freezeRuns == freezeSeed {
		w.beside("a cluster whose hosts freeze", runFreezes)
	}
	if o.Seed%reminderRuns == reminderSeed {
		w.beside("a cluster with reminders", runReminders)
	}
	if o.Seed%leaseRuns == leaseSeed {
		w.beside("a cluster whose leases change", runLeaseChanges)
	}
	if o.Seed%outageRuns == outageSeed {
		w.beside("a cluster whose leader cannot serve", runOutage)
	}
	return Result{Failure: w.failed, Trace: w.report(), Seen: w.seen, Simulated: w.now, Acknowledged: len(s.r.at), Digest: w.digest()}
}

// scenario is what happens in a run.
type scenario struct {
	w         *world
	r         *record
	topic     uint16
	producers []*producer
	groups    []*group
	quiet     bool // no more faults
	// passed counts the topics that have come and gone, see topics.go. created are those that nobody has asked to delete, deleted those whose
	// deletion was answered.
	passed  uint64
	created map[uint16]string
	deleted map[uint16]bool
	// topics are the names by id, at the end.
	topics map[uint16]string
	// short is the topic whose messages are removed, see aging.go.
	short     aging
	compacted compacted
	resized   resizing
	// churned are the topics of reuse.go, by name.
	churned map[string]*churned
	upgrade upgrade
	fetched []fetched
	// storedAt is the broker time of each message that a FETCH returned.
	storedAt map[place]int64
	search   searches
	txs      txLoad
	queues   *queues       // nil in most runs
	workers  *workerLoad   // nil in most runs
	archive  *archive      // nil in most runs
	kafka    *kafkaLoad    // nil in most runs
	imported *importLoad   // nil in most runs
	operator *operatorLoad // nil in most runs
	canary   *canary       // nil in most runs
	// victim is the only host whose disk loses or falsifies what it holds; nil: none does.
	victim *host
}

// guarded turns a panic of whatever runs into a failure of the run.
func (s *scenario) guarded(o Options) {
	defer func() {
		if p := recover(); p != nil {
			s.w.fail("panic: %v\n%s", p, debug.Stack())
			for _, h := range s.w.hosts {
				h.node = nil // it can't be trusted to end in order
			}
		}
	}()
	s.run(o)
}

func (s *scenario) run(o Options) {
	w := s.w
	m := w.drawMix()
	p, plotted := plots[w.seed%plotRuns]
	if plotted { // these would get in its way
		m.reuse, m.victim, m.smallDisks, w.files = false, false, false, false
		m.clocks = false
	}
	if p.needs != nil {
		p.needs(w, &m)
	}
	if m.operator && !plotted { // it needs the newest feature level, and a topic
		m.previousLevel, m.reuse = false, false
	}
	if m.previousLevel {
		s.beginAtPreviousLevel()
	}
	// Plots are timed for the default lease.
	w.changesLeases = w.seed%leaseRuns == leaseSeed && !plotted
	w.checksWritable = w.changesLeases
	w.tiny = (m.kafka || m.compaction) && w.chance(0.5)
	w.scrubs = m.scrubs
	if m.reuse {
		w.topicIDs = fewTopicIDs
	}
	w.longLimits, w.agesOnly = m.clocks, w.chance(0.5)
	if m.clocks && !plotted && w.chance(0.3) {
		w.hosts[w.rng.IntN(len(w.hosts))].setClock(w.drawOffset(time.Second), 0)
		w.count(clockWrongAtFirst)
	}
	for _, h := range w.hosts {
		s.guard(h)
		h.start()
	}
	if !s.declare() {
		return
	}
	if m.victim {
		s.victim = w.hosts[w.rng.IntN(3)]
		s.victim.victim = true
	}
	s.beginLoad(m)
	newMonitor(w).run()
	if plotted {
		s.soon(500*time.Millisecond, 1400*time.Millisecond, func() {
			p.begin(s)
			w.after(p.lasts, s.fault)
		})
	} else {
		w.after(w.between(0, time.Second), s.fault)
	}
	if w.logs > 1 {
		w.after(p.lasts+w.between(1400*time.Millisecond, 3*time.Second), s.disturbShardLinks)
	}
	if w.delaysWrites() {
		w.after(p.lasts+time.Second, s.killDuringWrites)
	}
	if m.clocks {
		s.beginClockFaults(p.lasts, o.Faults)
	}
	if m.compaction || w.timers {
		s.soon(o.Faults/4, o.Faults, func() { s.continueAlone(w.hosts[w.rng.IntN(len(w.hosts))], noJournalLost) })
	}
	w.run(w.now+o.Faults, nil)
	if w.failed != "" {
		return
	}
	s.endFaults()
	s.settle(o.Settle)
	w.correctClocks()
	s.kafka.conclude(o.Settle)
	s.imported.conclude(o.Settle)
	if w.failed == "" && w.chance(0.25) {
		s.verify(o.Settle)
	}
	if w.failed == "" {
		s.finish()
	}
	if w.follows(plotDamage) || w.chance(0.05) {
		s.damageSeveral()
	}
	if m.scrubs && w.chance(0.5) {
		s.scrubQuietNode()
	}
}

// beginLoad starts the clients.
func (s *scenario) beginLoad(m mix) {
	w := s.w
	w.delays = w.chance(0.3)
	for i := range uint64(4) {
		s.producers = append(s.producers, &producer{
			w: w, r: s.r, id: i + 1, topic: s.topic, partition: uint16(i % partitions), limit: messagesEach, pipeline: 1 + uint64(w.rng.IntN(8)),
			pace: w.between(0, 500*time.Millisecond), v2: w.chance(0.5),
		})
	}
	for _, p := range s.producers {
		p.begin(0)
	}
	s.groups = []*group{newGroup(w, "billing", s.topic, false), newGroup(w, "audit", s.topic, true)}
	for _, g := range s.groups {
		for range 1 + w.rng.IntN(2) {
			g.join(s.r)
		}
	}
	if m.jobs {
		s.beginJobs()
	}
	if m.smallDisks {
		s.sizes()
	}
	w.after(w.between(0, time.Second), s.comeAndGo)
	if w.topicIDs == 0 {
		w.after(w.between(0, 2*time.Second), s.topicsComeAndGo)
	} else {
		for range churners {
			s.churn()
		}
	}
	if m.aging {
		s.beginAging()
	}
	if w.topicIDs == 0 && m.search {
		s.search.begin(s)
	}
	if w.topicIDs == 0 && m.transactions {
		s.beginTransactions()
	}
	if w.topicIDs == 0 && m.compaction {
		s.compacted.begin(s)
	}
	if w.topicIDs == 0 && m.resize {
		s.resized.begin(s)
	}
	if w.topicIDs == 0 && m.kafka {
		s.beginKafkaTransactions()
	}
	if w.files {
		s.beginFiles()
	}
	if m.flood && w.topicIDs == 0 && !m.smallDisks {
		w.flood.begin(s)
	}
	if m.steady {
		s.beginSteady()
	}
	if m.queues && w.topicIDs == 0 {
		s.beginQueues()
	}
	if m.workers && w.topicIDs == 0 {
		s.workers = &workerLoad{s: s}
	}
	if m.clocks && w.topicIDs == 0 {
		s.beginArchive()
	}
	if m.imports && w.topicIDs == 0 {
		s.beginImport()
	}
	if m.operator && !s.upgrade.pending && w.topicIDs == 0 {
		s.beginOperator()
	}
	s.fetch()
	s.detach()
	for _, h := range w.hosts {
		s.tail(h, 0, 1)
	}
}

// declare creates the topic.
func (s *scenario) declare() bool {
	w := s.w
	done := false
	var try func()
	try = func() {
		if done {
			return
		}
		c := w.dial(w.hosts[w.rng.IntN(3)])
		if c != nil {
			d := protocol.Declare{Topic: []byte(topicName), Partitions: partitions}
			c.ask(protocol.OpDeclare, d.AppendFrame(nil), func(b []byte, err error) {
				var res protocol.DeclareResult
				if err == nil && res.Decode(b) == nil {
					s.topic, done = res.TopicID, true
				}
				c.close()
			})
		}
		w.after(200*time.Millisecond, try)
	}
	try()
	w.run(w.now+30*time.Second, func() bool {
		s.checkLevelBarrier()
		return done
	})
	if !done && w.failed == "" {
		w.fail("the cluster did not form, or does not accept DECLARE")
	}
	return done
}

// comeAndGo has members come, leave, vanish and fall silent, while there are faults.
func (s *scenario) comeAndGo() {
	if s.quiet {
		return
	}
	w := s.w
	w.after(w.between(500*time.Millisecond, 4*time.Second), s.comeAndGo)
	g := s.groups[w.rng.IntN(len(s.groups))]
	var there []*consumer
	for _, c := range g.members {
		if !c.stopped {
			there = append(there, c)
		}
	}
	c := there[w.rng.IntN(len(there))]
	switch n := w.rng.IntN(5); {
	case n == 0 && len(there) < g.mostMembers():
		g.join(s.r)
	case n == 1 && len(there) > 1:
		c.leave()
	case n == 2 && len(there) > 1:
		c.stop()
	case n == 3:
		c.begin(0) // its connection breaks
	case n == 4:
		c.mute = true
		w.after(w.between(time.Second, 8*time.Second), c.speak)
	}
}

// silence is how long members give nothing up although asked to, longer than a broker waits.
const silence = 10 * time.Second

// endFaults stops injecting faults.
func (s *scenario) endFaults() {
	w := s.w
	w.note("the faults end")
	s.quiet, w.faultsOver = true, true
	w.net.loss, w.net.jitter = 0, usualJitter
	w.net.heal()
	w.endClockFaults()
	for _, h := range w.hosts {
		h.slow, h.flushDelay = 1, 0
		h.size = 0
		h.full(0)
		if h.paused {
			h.goOn()
		}
	}
	// A node whose disk failed needs a restart, as an operator would give it.
	w.after(5*time.Second, func() {
		for _, h := range w.hosts {
			if h.failed() {
				h.kill()
			}
			h.start()
			if h.node == nil && h.victim {
				// The refusal names a file that can't be read: it is moved aside with all the others.
				w.count(operatorSetAside)
				h.wipe()
				h.start()
			}
		}
	})
	s.endLoad()
	if w.chance(0.6) {
		w.note("a member joins a group whose members ignore revocations")
		g := s.groups[0]
		for _, c := range g.members {
			c.mute = true
			w.after(silence, c.speak)
		}
		g.join(s.r)
	}
}

// endLoad has the producers come to an end.
func (s *scenario) endLoad() {
	for _, p := range s.producers {
		p.limit = p.acked + p.pipeline + 5 // what is under way, and a few more
	}
}

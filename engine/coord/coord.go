package coord

import (
	"context"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/delivery"
	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/engine/mpsc"
	"github.com/mortarmq/mortarmq/wal"
)

// Options configures a Coordinator. Zero values stand for the defaults in parentheses.
type Options struct {
	// NodeID is recorded in the leader-change mutation of each start.
	NodeID uint16
	// PartitionDefaultCount is the partition count of a DECLARE that leaves it open (4).
	PartitionDefaultCount int
	// TopicIDs is how many topic ids are given out before any is reused (metadata.MaxTopicID).
	TopicIDs int
	// TinyTimers is engine.Options.TinyTimers.
	TinyTimers bool
	// MaxMembers is the most members of a group (the specification's max(10, partition count)).
	MaxMembers int
	// DeliveryMaxAttempts is how many counted attempts a message gets (5).
	DeliveryMaxAttempts int
	// DeliveryLease is how long a delivery may stay unacknowledged (30 s).
	DeliveryLease time.Duration
	// MaxOpen is how many messages may be in flight or wait for another attempt, over all groups and partitions (4 Mi); see
	// ledger.Room. As many again may be delayed.
	MaxOpen int
	// PollMaxWait bounds wait_ms of PULL (5 s).
	PollMaxWait time.Duration
	// CreditInitialCount is the window of a SUB that names none (256 messages); its bytes keep the ratio of 256 messages
	// to 2 MiB.
	CreditInitialCount int
	// MetadataSnapshotRecords (8192) and MetadataSnapshotBytes (64 MiB) bound the metadata log behind its snapshot.
	MetadataSnapshotRecords int
	MetadataSnapshotBytes   int64
	// RetentionEvery is how often it is looked for messages that topics don't keep (30 s).
	RetentionEvery time.Duration
	// DLQRetention is for how long dead-letter topics keep their messages that have no retention of their own; 0: for good.
	DLQRetention time.Duration
	// KnowRetention tells whether all nodes of the cluster understand the mutations that came with retention. Until they do nothing is
	// removed, and no topic gets one. nil: they do.
	KnowRetention func() bool
	// RaiseLevel starts persisting the newest supported feature level on every node and returns that level, also with an error. LevelPersisted
	// reports the outcome. The error wraps the code to answer with. nil: the level cannot be raised.
	RaiseLevel func() (level uint16, err error)
	// ClusterID returns the id that clients are told, or zero while there is none. Any goroutine calls it.
	ClusterID func() [16]byte
	// Ages is what the age of messages is measured by; nil: by Now and WallMs, as far as they are known since New.
	Ages *AgeClock
	// TailBytes is how much of the recently committed rounds delivery may keep in memory once they are written (64 MiB).
	TailBytes int64
	// Standby has Run stand by: another node leads, see Lead.
	Standby bool
	// Alone says, with Standby, that no other node has what is missing here.
	Alone bool
	// Replica lets a cluster node serve reads in every role; nil on a standalone broker.
	Replica *delivery.Replica
	// Seed feeds the jitter of retries; 0 takes one from the clock.
	Seed uint64
	// Now is the monotonic time (since New) and WallMs the wall clock in Unix milliseconds (the machine's).
	Now    func() time.Duration
	WallMs func() uint64
	// Sleeper is what Run's goroutine sleeps on; nil means a channel. Its owner closes it after Run.
	Sleeper Sleeper
	// LoopSleepers, one for each journal, have Run give every delivery loop a goroutine. Log and Store must then be safe for concurrent use.
	// Without them the loops take their turns on the coordinator's goroutine.
	LoopSleepers []Sleeper
	// LoopStarted, if set, is called first on each of those goroutines.
	LoopStarted func(journal int)
	// Logger receives what an operator should know (nothing is logged).
	Logger *slog.Logger
}

func (o *Options) setDefaults() {
	setDefault(&o.TopicIDs, metadata.MaxTopicID)
	setDefault(&o.PartitionDefaultCount, 4)
	setDefault(&o.DeliveryMaxAttempts, 5)
	setDefault(&o.DeliveryLease, 30*time.Second)
	setDefault(&o.MaxOpen, ledger.DefaultMaxOpen)
	setDefault(&o.PollMaxWait, 5*time.Second)
	setDefault(&o.CreditInitialCount, 256)
	setDefault(&o.MetadataSnapshotRecords, 8192)
	setDefault(&o.MetadataSnapshotBytes, 64<<20)
	setDefault(&o.RetentionEvery, DefaultRetentionEvery)
	if o.KnowRetention == nil {
		o.KnowRetention = func() bool { return true }
	}
	if o.ClusterID == nil {
		o.ClusterID = func() (none [16]byte) { return none }
	}
	setDefault(&o.TailBytes, 64<<20)
	if o.Sleeper == nil {
		o.Sleeper = make(channelSleeper, 1)
	}
	if o.Now == nil {
		start := time.Now()
		o.Now = func() time.Duration { return time.Since(start) }
	}
	if o.WallMs == nil {
		o.WallMs = func() uint64 { return uint64(time.Now().UnixMilli()) }
	}
	if o.Ages == nil {
		o.Ages = NewAgeClock(o.Now, o.WallMs)
	}
	setDefault(&o.Seed, o.WallMs())
	if o.Logger == nil {
		o.Logger = slog.New(slog.NewTextHandler(io.Discard, nil))
	}
}

func setDefault[T comparable](v *T, def T) {
	var zero T
	if *v == zero {
		*v = def
	}
}

// Coordinator owns the metadata and the groups, and directs the delivery loops. Create it with New, recover it (Restore*,
// Replay*, SetBounds, Epoch, Recovered), then Run it, or step it: Begin, Turn as often as there is something to do, End. The inputs (Submit, CommitRound, Closed and so on) may be called
// from any goroutine; everything unexported belongs to Run's.
type Coordinator struct {
	opts      Options
	log       Log
	store     Store
	placement Placement
	journals  int
	logger    *slog.Logger

	registry *port.Topics
	// trouble is why some of what it should do is not done before a restart; nil: there is nothing.
	trouble atomic.Pointer[string]

	inbox *mpsc.Queue[event]
	// driving is held by whoever runs a turn: Run's goroutine, which lets go of it while it sleeps, or who lends it a thread.
	// It guards everything below but the backlog.
	driving sync.Mutex
	// lendable: Run's goroutine sleeps, until wakeAt unless it is woken.
	lendable bool
	wakeAt   time.Duration
	// proposed: something was proposed since the journals were last told.
	proposed bool

	spare []event
	// sleeper is what Run's goroutine sleeps on.
	sleeper Sleeper
	backlog port.Backlog

	// real and now are set at the start of each turn of the loop. now is the clock of leases, sessions and retries:
	// real less the time for which it was frozen, see Freeze, or the process did not run.
	real, now time.Duration
	// resting says that Run has the next turn follow within MaxRest.
	resting bool
	// frozen is why nothing can be committed for the time being; empty: it can.
	frozen string
	epoch  wal.Epoch

	loopControl
	// stopping: a connection that ends now does so because the broker does.
	stopping atomic.Bool

	meta      *metadata.State
	proposals proposals
	// metaRecords and metaBytes count what the metadata log holds above its last snapshot.
	metaRecords int
	metaBytes   int64
	// quarantined, readOnly and logFailed say why metadata can't be served or changed; empty: it can.
	quarantined string
	readOnly    string
	logFailed   string
	// standby: another node leads; standbyErr is why this one can't. deposed: it led once.
	standby, deposed bool
	// silenced are the journals of which nothing is folded or written down any more.
	silenced   []bool
	noRoom     []atomic.Bool // NoRoom was called for the journal and not seen to
	standbyErr error

	topics    topicChanges
	groups    groupHosts
	retention retention
	finalizer finalizer
	fence     writeFence
	ids       idAllocator

	definitions shareDefinitions

	sessions    map[uint64]*session
	lastSession *session
	byHandle    map[uint64]*subscription // live subscriptions and those that wait to become it
	lastHandle  uint64
	refs        map[uint64]pendingRequest // requests that are not answered yet, see reference
	lastRef     uint64
	dirty       []*session
	frame       []byte // scratch for one answer
}

// New returns a coordinator for a broker with the given number of journals, before recovery.
func New(opts Options, log Log, store Store, place Placement, journals int) *Coordinator {
	opts.setDefaults()
	c := &Coordinator{
		opts: opts, log: log, store: store, placement: place, journals: journals, logger: opts.Logger, silenced: make([]bool, journals),
		noRoom:  make([]atomic.Bool, journals),
		sleeper: opts.Sleeper,
		standby: opts.Standby,
		meta:    metadata.NewState(),
		topics:  newTopicChanges(),
		ids:     newIDAllocator(store, journals),
		groups:  newGroupHosts(),

		retention: retention{proposed: make(map[uint16]int), limits: make(map[uint16]metadata.Retention)},

		sessions: make(map[uint64]*session),
		byHandle: make(map[uint64]*subscription),
		refs:     make(map[uint64]pendingRequest),
	}
	c.definitions.init(c)
	c.inbox = mpsc.New[event](c.sleeper.Wake)
	c.registry = port.NewTopics(opts.ClusterID, c.ids.freedAt)
	c.clock = &delivery.Clock{Monotonic: opts.Now, WallMs: opts.WallMs, Logger: opts.Logger}
	c.newLoops()
	return c
}

// Registry returns the present picture of the topics. Any goroutine may call it.
func (c *Coordinator) Registry() *Registry { return c.registry.Registry() }

// Trouble says why deliveries have stopped, or this node can't lead, before it is restarted; empty if neither is so. Any goroutine.
func (c *Coordinator) Trouble() string {
	if text := c.trouble.Load(); text != nil {
		return *text
	}
	return ""
}

func (c *Coordinator) troubled(text string) { c.trouble.Store(&text) }

// Run serves until ctx is done; it is the coordinator's goroutine. What is queued then is handled once more; what comes
// later is refused. It returns nil then, and an error only where the coordinator can't go on.
func (c *Coordinator) Run(ctx context.Context) error {
	defer context.AfterFunc(ctx, c.sleeper.Wake)()
	c.driving.Lock()
	defer c.driving.Unlock()
	c.Begin()
	stopLoops, inbox := c.runLoops(ctx), c.inboxes
	if c.concurrent {
		inbox = inbox[:1]
	}
	for {
		next, due := c.turn()
		c.clock.Rest(&c.resting, due)
		c.tellJournals()
		if ctx.Err() != nil {
			stopLoops()
			c.End()
			return nil
		}
		if due && next <= c.now || !inbox.Sleep() {
			continue
		}
		timeout := time.Duration(-1)
		c.wakeAt = wal.Never
		if due {
			timeout = min(max(next-c.now-(c.opts.Now()-c.real), 0), MaxRest)
			c.wakeAt = next
		}
		c.lendable = true
		c.driving.Unlock()
		c.sleeper.Sleep(timeout)
		c.driving.Lock()
		c.lendable = false
		inbox.Awake()
	}
}

// Lend runs a turn on the caller's thread if Run's goroutine sleeps: waking it takes longer than what a few requests or a
// small round take to handle. The journals are not told of what is proposed, that is left to the caller. If the goroutine
// is awake Lend does nothing, and what is queued is handled there. The same goes for each delivery loop. Any goroutine.
func (c *Coordinator) Lend() {
	if !c.inbox.Empty() {
		c.lend()
	}
	for _, l := range c.loops.Loops() {
		l.Lend()
	}
}

// lend is Lend for the coordinator's own inbox.
func (c *Coordinator) lend() {
	if !c.driving.TryLock() {
		c.inbox.Nudge()
		return
	}
	if !c.lendable {
		c.driving.Unlock()
		c.inbox.Nudge()
		return
	}
	next, due := c.turn()
	c.proposed = false
	early := due && next < c.wakeAt
	c.driving.Unlock()
	if early {
		c.inbox.Rouse() // to sleep less long
		return
	}
	c.inbox.Nudge() // for what was queued quietly meanwhile
}

// tellJournals wakes the journals for what was proposed.
func (c *Coordinator) tellJournals() {
	if c.proposed {
		c.proposed = false
		c.log.Flush()
	}
}

// End handles what is queued once more and refuses what comes later. It comes after the last Turn.
func (c *Coordinator) End() {
	for _, in := range c.inboxes {
		in.Close()
	}
	c.turn()
	c.tellJournals()
	c.paused().Close()
	c.resumeLoops()
}

// Turn handles everything that is queued and due, and returns after how long something will be due next; negative: nothing
// will.
func (c *Coordinator) Turn() (next time.Duration) {
	at, due := c.turn()
	c.tellJournals()
	if !due || at == wal.Never {
		return -1
	}
	return max(at-c.now, 0)
}

// Queued reports whether something waits for the next turn.
func (c *Coordinator) Queued() bool { return !c.inboxes.all(delivery.Inbox.Empty) }

// Inbox is what wakes a coordinator that is driven by Turn.
func (c *Coordinator) Inbox() interface {
	Sleep() bool
	Asleep() bool
	Awake()
} {
	return &c.inboxes
}

// Begin comes before the first turn.
func (c *Coordinator) Begin() {
	c.readClocks()
	c.trimAll()
	if c.standby {
		c.publishRegistry()
		return
	}
	c.proposeLeader()
}

// MaxRest is how long Run sleeps while something is due later.
const MaxRest = delivery.MaxRest

// readClocks sets what a turn takes for the time.
func (c *Coordinator) readClocks() { c.real, c.now, _ = c.clock.Read() }

// maxPasses bounds how often one turn goes back for what was queued meanwhile.
const maxPasses = 8

// turn handles everything that is queued and due, and returns when something will be due next (false: nothing will). Delivery loops without
// goroutines take their turns here, in the order of their journals.
func (c *Coordinator) turn() (next time.Duration, due bool) {
	for range maxPasses {
		if next, due = c.ownTurn(); c.concurrent {
			break
		}
		for _, l := range c.loops.Loops() {
			if at := l.Step(); at != wal.Never && (!due || at-c.real+c.now < next) {
				next, due = at-c.real+c.now, true
			}
		}
		if !c.Queued() {
			break
		}
	}
	return next, due
}

// ownTurn is turn for metadata and membership.
func (c *Coordinator) ownTurn() (next time.Duration, due bool) {
	defer c.flush()
	defer c.resumeLoops()
	c.readClocks()
	c.receive()
	if c.standby || c.deposed {
		return 0, false
	}
	c.proposeLevel()
	c.recycleIDs()
	next, due = c.tickGroups()
	if at, limited := c.retain(); limited && (!due || at < next) {
		next, due = at, true
	}
	if at, holding := c.definitions.deliveries.tick(); holding && (!due || at < next) {
		next, due = at, true
	}
	return next, due && c.frozen == ""
}

// receive handles the queued events. It goes back for the input that took a detour while it waited for a pause: left for the next turn, that
// would cause another pause, and so on for as long as the load lasts.
func (c *Coordinator) receive() {
	for range maxPasses {
		c.spare, c.caughtUp = c.inbox.Drain(c.spare), false
		for i := range c.spare {
			if c.handle(&c.spare[i]); c.spare[i].barrier {
				c.barriers.Add(-1)
			}
		}
		if !c.loops.Paused() || !c.detouring() {
			return
		}
	}
}

// Streaming reports whether consumers are being sent much at the moment, which waits while a delivery loop's thread, or the event
// loop's, writes to the disk: neither is to be lent then. Any goroutine.
func (c *Coordinator) Streaming() bool { return c.loops.Streaming() }

// flush hands the frames of this turn to the sockets, once per connection.
func (c *Coordinator) flush() {
	for i, ss := range c.dirty {
		ss.dirty = false
		ss.client.Flush()
		c.dirty[i] = nil
	}
	c.dirty = c.dirty[:0]
}

// channelSleeper is the Sleeper of tests and of who turns the coordinator himself.
type channelSleeper chan struct{}

func (s channelSleeper) Wake() {
	select {
	case s <- struct{}{}:
	default:
	}
}

func (s channelSleeper) Sleep(timeout time.Duration) {
	var expired <-chan time.Time
	if timeout >= 0 {
		timer := time.NewTimer(timeout)
		defer timer.Stop()
		expired = timer.C
	}
	select {
	case <-s:
	case <-expired:
	}
}

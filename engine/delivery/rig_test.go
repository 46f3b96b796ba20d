package delivery

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	rigTopic  = 1
	rigGroup  = 1
	rigMember = 77
	rigEpoch  = 5 // leader epoch
	drainTime = 5 * time.Second
)

// rig is a delivery with everything around it faked: the journal commits when the test says so.
type rig struct {
	t            testing.TB
	opts         Config
	s            *Service
	d            *Loop
	trouble      string
	meta         *metadata.State
	pool         *ring.Pool
	journal      *fakeJournal
	store        *fakeStore
	now          time.Duration
	wallMs       uint64
	epoch        wal.Epoch
	lastClientID uint64
	// createTopicErr is why no dead-letter topic can be created.
	createTopicErr error
}

// fakeJournal takes proposals and commits them in rounds.
type fakeJournal struct {
	port.Log  // for the methods that delivery does not call
	number    wal.RoundNumber
	sequence  wal.Sequence // of the ledger
	proposals []wal.Record
	committed []wal.Record // ledger records, for replay
	fail      error

	letterTopic uint16
	letters     []wal.Record // proposed
	refuse      string       // why dead letters are refused
	refused     []uint64
}

// ProposeMessage takes dead letters; the rig commits them with the next round.
func (j *fakeJournal) ProposeMessage(topic, _ uint16, proposal uint64, key, head, value []byte) error {
	if j.refuse != "" {
		j.refused = append(j.refused, proposal)
		return nil
	}
	j.letters = append(j.letters, wal.Record{Key: bytes.Clone(key), Value: append(bytes.Clone(head), value...)})
	j.letterTopic = topic
	return nil
}

func (j *fakeJournal) Flush() {}

func (j *fakeJournal) ProposeLedger(_ int, proposal uint64, value []byte) error {
	if j.fail != nil {
		return j.fail
	}
	j.proposals = append(j.proposals, wal.Record{ProducerSeq: proposal, Value: bytes.Clone(value)})
	return nil
}

// fakeStore holds the messages that are on disk, and the reads that were asked for.
type fakeStore struct {
	port.Store                         // for the methods that delivery does not call
	records    map[uint16][]wal.Record // by partition
	letters    map[uint16][]wal.Record // stored dead letters, by topic
	oldest     wal.Sequence
	until      wal.Sequence // the last one on disk; 0: all are
	reads      []*wal.ReadRequest
	done       int
	err        error
	snapshots  [][]byte
	position   uint64
}

func (s *fakeStore) Read(_ int, req *wal.ReadRequest) { s.reads = append(s.reads, req) }

// dropReads forgets what was asked for, as a crash does.
func (s *fakeStore) dropReads() {
	for _, req := range s.reads {
		if req.After != nil {
			req.After.Release()
		}
	}
	s.reads = nil
}

func (s *fakeStore) SaveSnapshot(_ int, _ wal.SnapshotKind, position uint64, data []byte) {
	s.snapshots, s.position = append(s.snapshots, data), position
}

func newRig(t testing.TB, partitions uint16, adjust func(*Config)) *rig {
	r := &rig{
		t: t, now: time.Second, wallMs: 1_700_000_000_000, epoch: rigEpoch,
		pool: ring.NewPool(1 << 30), journal: &fakeJournal{}, store: &fakeStore{records: map[uint16][]wal.Record{}, letters: map[uint16][]wal.Record{}},
		meta: metadata.NewState(),
	}
	r.opts = Config{
		Host: r, Journals: r.journal, Store: r.store, Logger: slog.New(slog.DiscardHandler), JournalOf: func(uint16, uint16) int { return 0 }, Sleepers: []port.Sleeper{r},
		DefaultLease: 30 * time.Second, DefaultMaxAttempts: 5, RevocationGraceTime: drainTime, PollMaxWait: 5 * time.Second, MaxOpenMessages: ledger.DefaultMaxOpen, TailCacheBytes: 64 << 20, Seed: 1,
	}
	r.opts.Topics = port.NewRegistryHolder(func() (id [16]byte) { return id }, func(uint16) uint64 { return 0 })
	if adjust != nil {
		adjust(&r.opts)
	}
	for i, m := range []metadata.Mutation{
		&metadata.TopicCreated{Topic: rigTopic, Partitions: partitions, Name: "t"},
		&metadata.GroupCreated{Group: rigGroup, Topic: rigTopic, Name: "g"},
	} {
		if err := r.meta.Apply(uint64(i)+1, 1, m); err != nil {
			t.Fatal(err)
		}
	}
	r.start()
	r.s.FinishRecovery()
	r.turn()
	r.commit()
	return r
}

// start makes a service with one loop, before recovery. It counts as paused throughout.
func (r *rig) start() {
	r.opts.Clock = &Clock{Monotonic: func() time.Duration { return r.now }, WallMs: func() uint64 { return r.wallMs }, Logger: r.opts.Logger}
	r.s = New(r.opts)
	r.s.paused, r.s.state.Epoch = true, r.epoch
	r.d = r.s.loops[0]
	r.d.readClock()
	r.publishTopics()
}

// publishTopics publishes the rig's metadata, after changes that only the registry sees, at the rig's feature level.
func (r *rig) publishTopics(changes ...metadata.Mutation) {
	meta, err := metadata.DecodeSnapshot(r.meta.AppendSnapshot(nil))
	changes = append(changes, &metadata.FeatureLevel{Level: uint16(feature.Oldest)})
	for _, m := range changes {
		if err == nil {
			err = meta.Apply(meta.MutationID()+1, uint32(r.epoch), m)
		}
	}
	if err != nil {
		r.t.Fatal(err)
	}
	r.opts.Topics.Load(meta)
}

// The rig is the service's Host and Sleeper.

func (*rig) JournalIncarnation(int, uint16) uint64    { return 0 }
func (r *rig) RequestPause()                          {}
func (r *rig) QueueFinishedRead(*wal.ReadRequest)     { panic("the fake store answers by itself") }
func (r *rig) ReportFailure(text string)              { r.trouble = text }
func (r *rig) ReportFollowerFailure(_ int, err error) { r.t.Error(err) }
func (r *rig) Meta() *metadata.State                  { return r.meta }
func (r *rig) CheckWritable() error                   { return nil }
func (r *rig) Wake()                                  {}
func (r *rig) Sleep(time.Duration)                    {}

// EnsureTopic creates dead-letter topics at once.
func (r *rig) EnsureTopic(name string, partitions uint16, done func(uint16, error)) {
	if r.createTopicErr != nil {
		done(0, r.createTopicErr)
		return
	}
	t := r.meta.TopicByName(name)
	if t == nil {
		id := r.meta.LastTopic() + 1
		r.apply(&metadata.TopicCreated{Topic: id, Partitions: partitions, Name: name})
		t = r.meta.Topic(id)
		r.publishTopics()
	}
	done(t.ID, nil)
}

// restart is kill -9 and a new start.
func (r *rig) restart() {
	r.t.Helper()
	r.journal.proposals, r.journal.letters, r.journal.refused = nil, nil, nil
	r.epoch++
	old := r.d
	r.start()
	if n := len(r.store.snapshots); n > 0 {
		if err := r.s.LoadCursorCheckpoint(0, r.store.position, r.store.snapshots[n-1]); err != nil {
			r.t.Fatal(err)
		}
	}
	for i := range r.journal.committed {
		if err := r.s.ReplayLedgerRecord(0, &r.journal.committed[i]); err != nil {
			r.t.Fatal(err)
		}
	}
	for _, parts := range old.parts {
		for _, p := range parts {
			if p != nil && p.Last > 0 {
				r.s.SetRecoveredBounds(p.topic, p.id, max(p.First, 1), p.Last)
			}
		}
	}
	r.s.FinishRecovery()
}

// step takes one turn and returns after how long the next is due; -1: never.
func (r *rig) step() time.Duration {
	if at := r.d.Step(); at != wal.Never {
		return max(at-r.now, 0)
	}
	return -1
}

// turn takes turns until nothing is due.
func (r *rig) turn() {
	for range 1000 {
		if r.step() != 0 {
			return
		}
	}
	r.t.Fatal("delivery is never done")
}

// commit makes everything proposed so far durable, in one round, and takes a turn.
func (r *rig) commit() {
	for j := r.journal; len(j.proposals)+len(j.letters)+len(j.refused) > 0; {
		refused := j.refused
		j.refused = nil
		for _, id := range refused {
			r.s.OnDeadLetterRefused(id, j.refuse)
		}
		if len(j.proposals)+len(j.letters) > 0 {
			r.round()
		}
		r.turn()
	}
}

func (r *rig) advanceTime(d time.Duration) {
	r.now += d
	r.wallMs += uint64(d.Milliseconds())
	r.turn()
}

// round commits a round of the proposals there are and of messages.
func (r *rig) round(runs ...wal.TestRun) *wal.Round {
	j := r.journal
	if len(j.proposals) > 0 {
		for i := range j.proposals {
			j.sequence++
			j.proposals[i].Sequence, j.proposals[i].LeaderEpoch = j.sequence, r.epoch
		}
		j.committed = append(j.committed, j.proposals...)
		runs = append(runs, wal.TestRun{Stream: wal.StreamID{Kind: wal.Ledger}, Records: j.proposals})
		j.proposals = nil
	}
	if len(j.letters) > 0 {
		stored := r.store.letters[j.letterTopic]
		for i := range j.letters {
			j.letters[i].Sequence, j.letters[i].TimestampMs = wal.Sequence(len(stored)+i+1), r.wallMs
		}
		runs = append(runs, wal.TestRun{Stream: wal.StreamID{Kind: wal.Messages, Topic: j.letterTopic}, Records: j.letters})
		r.store.letters[j.letterTopic] = append(stored, j.letters...)
		j.letters = nil
	}
	j.number++
	rd := wal.NewTestRound(r.pool, r.epoch, j.number, runs...)
	r.d.readClock()
	r.d.applyRound(rd)
	r.s.RunPauseRequests()
	rd.Release()
	return rd
}

// publish commits messages of a partition, one per value.
func (r *rig) publish(partition uint16, values ...[]byte) *wal.Round {
	run := wal.TestRun{Stream: wal.StreamID{Kind: wal.Messages, Topic: rigTopic, Partition: partition}}
	for _, v := range values {
		rec := wal.Record{
			Sequence: wal.Sequence(len(r.store.records[partition]) + 1), ProducerID: 9, ProducerSeq: 1, TimestampMs: r.wallMs,
			LeaderEpoch: r.epoch, Value: v,
		}
		r.store.records[partition] = append(r.store.records[partition], rec)
		run.Records = append(run.Records, rec)
	}
	rd := r.round(run)
	r.turn()
	return rd
}

func (r *rig) publishN(partition uint16, n, size int) {
	for range n {
		r.publish(partition, make([]byte, size))
	}
}

// completeReads completes the reads from disk.
func (r *rig) completeReads() int {
	n := 0
	for len(r.store.reads) > 0 {
		reqs := r.store.reads
		r.store.reads = nil
		for _, req := range reqs {
			r.complete(req)
			n++
		}
		r.turn()
	}
	return n
}

func (r *rig) complete(req *wal.ReadRequest) {
	r.serve(req)
	if r.d.diskReads.IsInFlight(req) {
		r.d.onReadDone(req)
	} else {
		req.Done(req)
	}
}

// serve fills in the result of a read.
func (r *rig) serve(req *wal.ReadRequest) {
	r.store.done++
	req.Err = r.store.err
	if req.Err == nil {
		from := max(req.From, r.store.oldest, 1)
		var records []wal.Record
		size := 0
		stored := r.store.records[req.Stream.Partition]
		if req.Stream.Topic != rigTopic {
			stored, from = r.store.letters[req.Stream.Topic], max(req.From, 1)
		}
		for _, rec := range stored {
			if rec.Last() < from || (req.ByTime && rec.TimestampMs < req.TimeMs) {
				continue
			}
			if r.store.until != 0 && rec.Sequence > r.store.until {
				break
			}
			size += wal.RecordSize(len(rec.Key), len(rec.Value))
			if len(records) > 0 && size > req.MaxBytes {
				break
			}
			records = append(records, rec)
		}
		if len(records) > 0 {
			req.Chunk = wal.NewTestChunk(r.pool, req.Stream, records)
		}
	}
}

// subscribe makes a connection with a subscription that owns every partition.
func (r *rig) subscribe(group uint16, stream bool, adjust func(*Subscription)) (*fakeClient, *Subscription) {
	r.lastClientID++
	cl := &fakeClient{rig: r, id: r.lastClientID, responses: map[uint64][]byte{}}
	s := &Subscription{Client: cl, ID: 1, Group: group, Topic: rigTopic, Member: rigMember, PushesWithoutPull: stream, WindowMessages: 256, WindowBytes: 2 << 20}
	if adjust != nil {
		adjust(s)
	}
	r.s.OpenSub(s)
	for i := range s.consumer.readerSet.readers {
		r.s.AssignPartition(s, uint16(i), r.lastClientID*100+uint64(i))
	}
	r.turn()
	return cl, s
}

func (r *rig) apply(m metadata.Mutation) {
	r.t.Helper()
	if err := r.meta.Apply(r.meta.MutationID()+1, 1, m); err != nil {
		r.t.Fatal(err)
	}
}

// addGroup makes another group on the topic.
func (r *rig) addGroup(id uint16, policy protocol.StartPolicy) {
	r.apply(&metadata.GroupCreated{Group: id, Topic: rigTopic, Policy: policy, Name: fmt.Sprint("g", id)})
	r.s.OnGroupCreated(id, rigTopic, policy)
	r.turn()
	r.commit()
}

// fakeClient is a connection that keeps what it is sent.
type fakeClient struct {
	port.Client // for the methods that delivery does not call
	rig         *rig
	id          uint64
	responses   map[uint64][]byte // by request
	req         uint64
	in          []byte // pushed
	msgs        []protocol.Msg
	errs        []protocol.ErrFrame
	flushes     int
	pushes      int
	bytes       int
	pulls       atomic.Int32
	last        uint64 // the request whose response closes the connection
	// stuck: the socket takes nothing; what is pushed stays outstanding, with the memory that it lies in.
	stuck       bool
	outstanding int
	owned       []port.Releaser
	counting    bool // only count
	drains      bool // what is outstanding leaves while more is pushed
	values      int  // pushed without a copy
	// lastFetched is the last sequence of each partition that a FETCH has brought. The records must be consecutive
	// unless allowsGaps is set.
	lastFetched map[uint16]uint64
	allowsGaps  bool
}

func (c *fakeClient) ID() uint64           { return c.id }
func (c *fakeClient) Outstanding() int     { return c.outstanding }
func (c *fakeClient) Pulls() *atomic.Int32 { return &c.pulls }
func (c *fakeClient) Flush()               { c.flushes++ }

func (c *fakeClient) Complete(req uint64, frame []byte) {
	if c.counting {
		c.flushes++
		return
	}
	if c.responses[req] != nil {
		c.rig.t.Fatalf("request %d is answered twice", req)
	}
	c.responses[req] = bytes.Clone(frame)
}

func (c *fakeClient) CompleteLast(req uint64, frame []byte) {
	c.Complete(req, frame)
	c.last = req
}

func (c *fakeClient) Push(frames []byte) {
	c.pushes++
	c.bytes += len(frames)
	if c.stuck {
		c.outstanding += len(frames)
	}
	if c.drains {
		c.outstanding = 0
	}
	if !c.counting {
		c.in = append(c.in, frames...)
		c.parse()
	}
}

func (c *fakeClient) PushOwned(frames []byte, owner port.Releaser) {
	c.Push(frames)
	c.keep(owner)
}

func (c *fakeClient) PushValue(head, value []byte, owner port.Releaser) {
	c.values++
	c.Push(append(bytes.Clone(head), value...))
	c.keep(owner)
}

func (c *fakeClient) keep(owner port.Releaser) {
	if c.stuck {
		c.owned = append(c.owned, owner)
		return
	}
	owner.Release()
}

// unstick lets the socket take everything.
func (c *fakeClient) unstick() {
	c.stuck, c.outstanding = false, 0
	for _, o := range c.owned {
		o.Release()
	}
	c.owned = nil
	c.rig.d.OnClientWritable(c)
	c.rig.turn()
}

func (c *fakeClient) parse() {
	for {
		op, payload, n, err := protocol.ParseFrameV2(c.in)
		if err != nil {
			c.rig.t.Fatalf("a bad frame was pushed: %v", err)
		}
		if n == 0 {
			return
		}
		payload = bytes.Clone(payload)
		c.in = c.in[n:]
		switch op {
		case protocol.OpMsg:
			var m protocol.Msg
			if err := m.Decode(payload); err != nil {
				c.rig.t.Fatal(err)
			}
			c.msgs = append(c.msgs, m)
		case protocol.OpRecords:
			c.noteFetched(payload)
		case protocol.OpErr:
			var m protocol.ErrFrame
			if err := m.Decode(payload); err != nil {
				c.rig.t.Fatal(err)
			}
			c.errs = append(c.errs, m)
		default:
			c.rig.t.Fatalf("%v was pushed", op)
		}
	}
}

func (c *fakeClient) noteFetched(payload []byte) {
	var m protocol.Records
	if err := m.Decode(payload); err != nil {
		c.rig.t.Fatal(err)
	}
	if c.lastFetched == nil {
		c.lastFetched = map[uint16]uint64{}
	}
	var rec wal.Record
	for it := wal.Records(m.Records); it.Next(&rec); c.lastFetched[m.Partition] = uint64(rec.Last()) {
		next := wal.Sequence(c.lastFetched[m.Partition] + 1)
		if rec.Sequence < next || (rec.Sequence > next && !c.allowsGaps) {
			c.rig.t.Fatalf("partition %d: fetched sequence %d, want %d", m.Partition, rec.Sequence, next)
		}
	}
}

// take returns the messages that came since the last call.
func (c *fakeClient) take() []protocol.Msg {
	m := c.msgs
	c.msgs = nil
	return m
}

// want takes exactly n messages.
func (c *fakeClient) want(n int) []protocol.Msg {
	c.rig.t.Helper()
	m := c.take()
	if len(m) != n {
		c.rig.t.Fatalf("%d messages came, want %d", len(m), n)
	}
	return m
}

// send hands a request to delivery, as the coordinator does.
func (c *fakeClient) send(op protocol.Op, frame []byte) uint64 {
	c.req++
	c.rig.d.readClock()
	c.rig.d.handleRequest(&port.Request{Client: c, Req: c.req, Op: op}, frame[protocol.HeaderSize:])
	return c.req
}

func (c *fakeClient) ack(m *protocol.Msg, flags uint16) uint64 {
	a := protocol.Ack{SubscriptionID: m.SubscriptionID, TopicID: m.TopicID, Partition: m.Partition, Sequence: m.Sequence,
		DeliveryID: m.DeliveryID, OwnershipEpoch: m.OwnershipEpoch, Flags: flags}
	return c.send(protocol.OpAck, a.AppendFrame(nil))
}

func (c *fakeClient) nack(m *protocol.Msg, reason protocol.NackReason) uint64 {
	a := protocol.Nack{SubscriptionID: m.SubscriptionID, TopicID: m.TopicID, Partition: m.Partition, Sequence: m.Sequence,
		DeliveryID: m.DeliveryID, OwnershipEpoch: m.OwnershipEpoch, Reason: reason}
	return c.send(protocol.OpNack, a.AppendFrame(nil))
}

func (c *fakeClient) credit(s *Subscription, mode protocol.CreditMode, count uint16, size uint32) protocol.CreditResult {
	c.rig.t.Helper()
	m := protocol.Credit{SubscriptionID: s.ID, Mode: mode, Count: count, Bytes: size}
	req := c.send(protocol.OpCredit, m.AppendFrame(nil))
	var ok protocol.OKFrame
	var res protocol.CreditResult
	_, payload, _, err := protocol.ParseFrame(c.responses[req])
	if err == nil {
		err = ok.Decode(payload)
	}
	if err == nil {
		err = res.Decode(ok.Result)
	}
	if err != nil {
		c.rig.t.Fatal(err)
	}
	return res
}

func (c *fakeClient) pull(s *Subscription, adjust func(*protocol.Pull)) uint64 {
	p := protocol.Pull{SubscriptionID: s.ID, MemberID: s.Member}
	if adjust != nil {
		adjust(&p)
	}
	return c.send(protocol.OpPull, p.AppendFrame(nil))
}

var errNoResponse = errors.New("not answered")

// response returns the error in a request's response: nil for OK, and errNoResponse if there is none yet.
func (c *fakeClient) response(req uint64) error {
	frame := c.responses[req]
	if frame == nil {
		return errNoResponse
	}
	op, payload, _, err := protocol.ParseFrame(frame)
	if err != nil {
		return err
	}
	if op == protocol.OpErr {
		var e protocol.ErrFrame
		if err := e.Decode(payload); err != nil {
			return err
		}
		return e.Err()
	}
	return nil
}

func (c *fakeClient) wantResponse(req uint64, want error) {
	c.rig.t.Helper()
	if got := c.response(req); !errors.Is(got, want) || (want == nil) != (got == nil) {
		c.rig.t.Fatalf("request %d was answered with %v, want %v", req, got, want)
	}
}

package delivery

import (
	"cmp"
	"iter"
	"log/slog"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery/dlq"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
)

// groupDelivery is the delivery state of a consumer group.
type groupDelivery struct {
	id, topic   uint16
	name        string
	isBroadcast bool
	temporary   bool // a tool has created the group to read briefly; see isTemporaryGroup
	// tracksRedrive is set for the special group on a dead-letter topic whose position records which dead letters were
	// redriven. That group reports no backlog.
	tracksRedrive       bool
	readsDeadLetters    bool // the group's topic is a dead-letter topic
	cursorOptions       *ledger.Options
	handoverTimeout     time.Duration
	paused              bool
	settingsUnconfirmed bool       // the group is paused because its settings are not confirmed; see GroupWithholder
	filter              *tagFilter // nil if the group gets every message
	maxAgeMs            uint64     // the age at which messages are skipped, or 0 for no limit
	workQueue           *workQueue // nil unless the group is a work queue
	limitsInFlight      bool       // the work queue has a limit on its jobs in flight
	// readerSets has a single set of readers, except in a broadcast group, which has one for each member, sorted by
	// member id.
	readerSets  []*readerSet
	deadLetters *dlq.Group
	// ownersByEpoch are the consumers that have partitions, by ownership epoch.
	ownersByEpoch map[uint64]*consumer
	// members are the open subscriptions, by member id.
	members             map[uint64]*consumer
	disconnectedMembers disconnectedMembers
}

// readerSet has one reader for each partition of the topic. The members of a group share one set, except in a broadcast
// group, where each has its own.
type readerSet struct {
	member             uint64 // the member's id in a broadcast group, and otherwise 0
	readers            []*groupReader
	startedReaderCount int // how many leading readers are known to have a committed start position
}

// readerSetOf returns the readers that a member of the group uses, or nil.
func (g *groupDelivery) readerSetOf(member uint64) *readerSet {
	if !g.isBroadcast {
		return g.readerSets[0]
	}
	if at, ok := g.findReaderSet(member); ok {
		return g.readerSets[at]
	}
	return nil
}

func (g *groupDelivery) findReaderSet(member uint64) (at int, ok bool) {
	return slices.BinarySearchFunc(g.readerSets, member,
		func(s *readerSet, id uint64) int { return cmp.Compare(s.member, id) })
}

// readers yields all readers of the group.
func (g *groupDelivery) readers() iter.Seq[*groupReader] {
	return func(yield func(*groupReader) bool) {
		for _, s := range g.readerSets {
			for _, rd := range s.readers {
				rd.loop.service.noteProgress()
				if !yield(rd) {
					return
				}
			}
		}
	}
}

// startsCommitted reports whether the start position of every reader is committed.
func (s *readerSet) startsCommitted() bool {
	for ; s.startedReaderCount < len(s.readers); s.startedReaderCount++ {
		if !s.readers[s.startedReaderCount].cur.Recorded() {
			return false
		}
	}
	return true
}

// groupTable maps group ids to groups. It changes only during a pause.
type groupTable map[uint16]*groupDelivery

// reader returns the reader of a partition for a member of a group, nil if the group or member is gone.
func (t groupTable) reader(group uint16, member uint64, partition uint16) *groupReader {
	g := t[group]
	if g == nil {
		return nil
	}
	if set := g.readerSetOf(member); set != nil && int(partition) < len(set.readers) {
		return set.readers[partition]
	}
	return nil
}

// readerOf returns the reader that a cursor belongs to, nil if its group or member is gone.
func (t groupTable) readerOf(k ledger.Key) *groupReader {
	if rd := t.reader(k.Group, k.Member, k.Partition); rd != nil && rd.cur.Key() == k {
		return rd
	}
	return nil
}

// OnGroupCreated opens a new group for delivery, once the metadata log has committed it.
func (s *Service) OnGroupCreated(group, topic uint16, policy protocol.StartPolicy) {
	if s.groups[group] != nil {
		return
	}
	if g := s.cfg.Host.Meta().Group(group); g != nil {
		s.openGroup(g)
	}
}

// openGroup creates the delivery state of a group, with its readers.
func (s *Service) openGroup(m *metadata.Group) {
	t, ok := s.cfg.Topics.Topic(m.Topic)
	if !ok {
		s.cfg.Logger.Error("the group's topic is missing; not serving the group", logevent.GroupTopicMissing.Attr(),
			slog.Int("group", int(m.ID)), slog.Int("topic", int(m.Topic)))
		return
	}
	g := &groupDelivery{
		id: m.ID, topic: m.Topic, name: m.Name, isBroadcast: m.Settings.Broadcast, temporary: isTemporaryGroup(m.Name),
		deadLetters:   dlq.NewGroup(m.ID, m.Name, m.Settings.Broadcast, len(s.loops)),
		ownersByEpoch: make(map[uint64]*consumer), members: make(map[uint64]*consumer),
	}
	g.tracksRedrive, g.readsDeadLetters = protocol.TracksRedrive(t.Name, m.Name), isDeadLetterTopic(t.Name)
	s.applySettings(g, &m.Settings)
	if mutant.Is("pause-forgotten") {
		g.paused = false
	}
	if m.Settings.Shared {
		g.workQueue = &workQueue{readyByJournal: make([]readyList, len(s.loops))}
		g.configureLimits(&m.Settings, s.loops[0].monotonicNow)
	}
	g.disconnectedMembers.startWaiting(m, s.cfg.Replica, s.loops[0].monotonicNow)
	s.groups[m.ID] = g
	if !g.isBroadcast {
		s.openReaderSet(g, 0, m.Policy, m.Added)
		return
	}
	for _, mb := range m.Members {
		s.openReaderSet(g, mb.ID, m.Policy, mb.Added)
	}
}

// openReaderSet creates a reader for each partition. A cursor that is missing from the ledger starts where policy says.
// That is safe even after a crash, because nothing is delivered before a cursor's start position is committed. The
// parameter added is how many partitions the topic has gained since the group or member began. Those partitions are
// read from their first message.
func (s *Service) openReaderSet(g *groupDelivery, member uint64, policy protocol.StartPolicy, added uint16) {
	t, ok := s.cfg.Topics.Topic(g.topic)
	if !ok {
		return
	}
	set := &readerSet{member: member, readers: make([]*groupReader, 0, t.Partitions)}
	for i := range t.Partitions {
		if i == t.Partitions-added && !mutant.Is("added-partition-skipped") {
			policy = protocol.StartEarliest
		}
		s.openReader(g, set, policy)
	}
	at, _ := g.findReaderSet(member)
	g.readerSets = slices.Insert(g.readerSets, at, set)
}

// openReader adds the reader of the next partition to a set.
func (s *Service) openReader(g *groupDelivery, set *readerSet, policy protocol.StartPolicy) *groupReader {
	s.noteProgress()
	p := s.ensurePartition(g.topic, uint16(len(set.readers)))
	rd := &groupReader{part: p, loop: s.loops[p.journal], group: g}
	k := ledger.Key{Group: g.id, Topic: g.topic, Partition: p.id, Member: set.member}
	rd.cur = rd.loop.ledger.stateMachine.Cursor(k)
	if rd.cur != nil {
		rd.cur.Configure(g.cursorOptions)
	} else {
		floor := p.firstStartableSeq(0) - 1
		if policy == protocol.StartLatest {
			floor = p.StableEnd()
		}
		rd.cur = rd.loop.ledger.stateMachine.Open(k, g.cursorOptions, ledgerSeq(floor))
		rd.cur.Committed(ledgerSeq(p.StableEnd()))
	}
	rd.deadLetters = dlq.Source{
		Group: g.deadLetters, Cursor: rd.cur, Partition: &p.Partition, HoldsDeadLetters: p.holdsDeadLetters,
	}
	set.readers = append(set.readers, rd)
	p.addReader(rd)
	rd.loop.ageSweeper.startVisits(rd)
	rd.loop.lagSampler.invalidate(rd)
	if g.workQueue != nil {
		g.workQueue.limiter.countLeasesOf(rd.cur)
	}
	return rd
}

// closeReaderSet stops a set's readers and removes their cursors.
func (s *Service) closeReaderSet(set *readerSet) {
	for _, rd := range set.readers {
		s.noteProgress()
		rd.loop.detachOwner(rd, true)
		rd.loop.deadLetterWriter.Abandon(&rd.deadLetters)
		rd.part.removedCursorTotals = addCursorCounts(rd.part.removedCursorTotals, rd.cur.Stats().Run)
		rd.loop.ledger.stateMachine.Forget(rd.cur)
		rd.part.removeReader(rd)
	}
}

// ledgerOptions converts a group's settings to cursor options, with the broker's defaults for those that are unset.
func (s *Service) ledgerOptions(gs *metadata.GroupSettings) ledger.Options {
	o := ledger.DefaultOptions()
	o.Lease, o.MaxAttempts = s.cfg.DefaultLease, min(gs.Attempts(s.cfg.DefaultMaxAttempts), ledger.MaxAttempts)
	o.Shared, o.Ordered, o.ByKey, o.MaxAge = gs.Shared, gs.ByPartition(), gs.ByKey(), gs.MaxAge
	o.SuspectsApart = true
	o.Review = (o.Ordered || o.ByKey) && (gs.MaxAge > 0 || len(gs.Tags) > 0) && !mutant.Is("expired-holds-key")
	if gs.Lease > 0 {
		o.Lease = gs.Lease
	}
	if delays := gs.RetryDelays(); delays != nil {
		o.Fixed(delays)
	}
	return o
}

// OnGroupConfigured applies a group's new settings, once they are committed.
func (s *Service) OnGroupConfigured(group uint16) {
	g, m := s.groups[group], s.cfg.Host.Meta().Group(group)
	if g == nil || m == nil {
		return
	}
	oldFilter := g.filter
	s.applySettings(g, &m.Settings)
	tagsChanged := !g.filter.equal(oldFilter)
	for rd := range g.readers() {
		if tagsChanged {
			rd.loop.lagSampler.invalidate(rd)
		}
		if g.paused {
			rd.releaseColdReads()
		}
		rd.cur.Configure(g.cursorOptions)
		rd.loop.ageSweeper.startVisits(rd)
		rd.loop.wakeReader(rd)
	}
	if g.workQueue != nil {
		for _, con := range g.members {
			con.sub.extendSilenceLimit(g)
		}
		g.configureLimits(&m.Settings, s.loops[0].monotonicNow)
		s.loops[0].wakeNextMember(g.workQueue)
	}
}

// applySettings copies the settings that can change during a group's life.
func (s *Service) applySettings(g *groupDelivery, gs *metadata.GroupSettings) {
	opts := s.ledgerOptions(gs) // a new value, because the cursors point to the old one
	g.cursorOptions, g.handoverTimeout, g.paused, g.filter =
		&opts, gs.Handover, gs.Paused, newTagFilter(gs.Tags, len(s.loops))
	g.limitsInFlight = gs.Shared && gs.MaxInFlight > 0
	if gs.Shared {
		s.mayHaveLeasesToSave.Store(true)
	}
	g.maxAgeMs = uint64(gs.MaxAge.Milliseconds())
	g.settingsUnconfirmed = s.isWithheld(g.id)
	g.paused = g.paused || g.settingsUnconfirmed
}

// GroupStartCommitted reports whether the group's start position in each partition is committed. For a broadcast group,
// see MemberStartCommitted.
func (s *Service) GroupStartCommitted(group uint16) bool {
	g := s.groups[group]
	// g is nil if openGroup could not open the group, which it has logged. There is nothing to wait for then.
	return g == nil || g.isBroadcast || g.readerSets[0].startsCommitted()
}

// OnGroupDeleted stops a group's deliveries and removes its cursors, once its deletion is committed.
func (s *Service) OnGroupDeleted(group uint16) {
	g := s.groups[group]
	if g == nil {
		return
	}
	delete(s.groups, group)
	g.deadLetters.MarkDeleted()
	for _, set := range g.readerSets {
		s.closeReaderSet(set)
	}
}

// IsGroupIDInUse reports whether a group is open, or still has cursors in a ledger. The group's id must not be reused
// until IsGroupIDInUse returns false.
func (s *Service) IsGroupIDInUse(group uint16) bool {
	return s.groups[group] != nil || slices.ContainsFunc(s.loops,
		func(d *Loop) bool { return d.ledger.stateMachine.Knows(group) })
}

// OnBroadcastMemberJoined starts the cursors of a new member of a broadcast group.
func (s *Service) OnBroadcastMemberJoined(group uint16, member uint64, policy protocol.StartPolicy) {
	if g := s.groups[group]; g != nil && g.readerSetOf(member) == nil {
		s.openReaderSet(g, member, policy, 0)
	}
}

// MemberStartCommitted reports whether the start position of a broadcast group's member is committed in each partition.
func (s *Service) MemberStartCommitted(group uint16, member uint64) bool {
	g := s.groups[group]
	if g == nil {
		return true
	}
	set := g.readerSetOf(member)
	return set == nil || set.startsCommitted()
}

// OnBroadcastMemberGone forgets the cursors of a member of a broadcast group.
func (s *Service) OnBroadcastMemberGone(group uint16, member uint64) {
	g := s.groups[group]
	if g == nil || !g.isBroadcast {
		return
	}
	if at, ok := g.findReaderSet(member); ok {
		set := g.readerSets[at]
		g.readerSets = slices.Delete(g.readerSets, at, at+1)
		s.closeReaderSet(set)
	}
}

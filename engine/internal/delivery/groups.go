package delivery

import (
	"cmp"
	"iter"
	"log/slog"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
)

// groupDelivery is what delivery knows of a group.
type groupDelivery struct {
	id, topic uint16
	name      string
	broadcast bool
	looks     bool // see looks
	// tracksRedrive: it is the group whose position says which dead letters were redriven. It has no backlog.
	tracksRedrive bool
	opts          *ledger.Options
	handover      time.Duration
	paused        bool
	filter        *tagFilter // nil if the group gets every message
	maxAgeMs      uint64     // 0 if no message is too old
	pool          *pool      // nil unless the group is shared
	// sets is the group's one set of readers; in a broadcast group, one for each member, by member.
	sets []*readerSet
	// letterTopic names its dead-letter topic. letterQueues are by journal, each that loop's and nil until first used.
	letterTopic  string
	letterQueues []*letterQueue
	// owners are the consumers that have partitions, by ownership epoch.
	owners map[uint64]*consumer
	// members are the open subscriptions, by member.
	members map[uint64]*consumer
	absent  absentees
}

// readerSet are the readers, one for each partition of the topic, that the members of a group share; in a broadcast group,
// those of one member.
type readerSet struct {
	member  uint64 // 0: shared
	readers []*reader
	started int // how many readers at the start were found to have their START on record
}

// set returns the readers that a member of the group reads with, nil if there are none.
func (g *groupDelivery) set(member uint64) *readerSet {
	if !g.broadcast {
		return g.sets[0]
	}
	if at, ok := g.find(member); ok {
		return g.sets[at]
	}
	return nil
}

func (g *groupDelivery) find(member uint64) (at int, ok bool) {
	return slices.BinarySearchFunc(g.sets, member, func(s *readerSet, id uint64) int { return cmp.Compare(s.member, id) })
}

// readers goes through all readers of the group.
func (g *groupDelivery) readers() iter.Seq[*reader] {
	return func(yield func(*reader) bool) {
		for _, s := range g.sets {
			for _, rd := range s.readers {
				if !yield(rd) {
					return
				}
			}
		}
	}
}

// hasStarted tells whether it is on record where each of the readers starts.
func (s *readerSet) hasStarted() bool {
	for ; s.started < len(s.readers); s.started++ {
		if !s.readers[s.started].cur.Recorded() {
			return false
		}
	}
	return true
}

// groupTable has the groups by id. It changes only during a pause.
type groupTable map[uint16]*groupDelivery

// reader returns the reader of a partition for a member of a group, nil if the group or member is gone.
func (t groupTable) reader(group uint16, member uint64, partition uint16) *reader {
	g := t[group]
	if g == nil {
		return nil
	}
	if set := g.set(member); set != nil && int(partition) < len(set.readers) {
		return set.readers[partition]
	}
	return nil
}

// readerOf returns the reader that a cursor belongs to, nil if its group or member is gone.
func (t groupTable) readerOf(k ledger.Key) *reader {
	if rd := t.reader(k.Group, k.Member, k.Partition); rd != nil && rd.cur.Key() == k {
		return rd
	}
	return nil
}

// GroupCreated reports a new group, once the metadata log has committed it.
func (s *Service) GroupCreated(group, topic uint16, policy protocol.StartPolicy) {
	if s.groups[group] != nil {
		return
	}
	if g := s.cfg.Host.Meta().Group(group); g != nil {
		s.openGroup(g)
	}
}

// openGroup makes a group's readers: a broadcast group's are those of its members.
func (s *Service) openGroup(m *metadata.Group) {
	t, ok := s.cfg.Topics.Topic(m.Topic)
	if !ok {
		s.cfg.Logger.Error("the group's topic is missing; not serving the group", logevent.GroupTopicMissing.Attr(), slog.Int("group", int(m.ID)), slog.Int("topic", int(m.Topic)))
		return
	}
	g := &groupDelivery{
		id: m.ID, topic: m.Topic, name: m.Name, broadcast: m.Settings.Broadcast, looks: looks(m.Name),
		letterTopic: protocol.DLQPrefix + m.Name, letterQueues: make([]*letterQueue, len(s.loops)),
		owners: make(map[uint64]*consumer), members: make(map[uint64]*consumer),
	}
	g.tracksRedrive = protocol.TracksRedrive(t.Name, m.Name)
	s.configure(g, &m.Settings)
	if mutant.Is("pause-forgotten") {
		g.paused = false
	}
	if m.Settings.Shared {
		g.pool = &pool{ready: make([]readyList, len(s.loops))}
	}
	g.absent.expect(m, s.cfg.Replica, s.loops[0].real)
	s.groups[m.ID] = g
	if !g.broadcast {
		s.openSet(g, 0, m.Policy, m.Added)
		return
	}
	for _, mb := range m.Members {
		s.openSet(g, mb.ID, m.Policy, mb.Added)
	}
}

// openSet makes readers. A cursor that the ledger does not have starts where the policy says: it is new, or the broker died
// before its START was on record, when nothing can have been delivered yet and no member has been let in.
// The last added partitions are younger than the set, which gets all their messages.
func (s *Service) openSet(g *groupDelivery, member uint64, policy protocol.StartPolicy, added uint16) {
	t, ok := s.cfg.Topics.Topic(g.topic)
	if !ok {
		return
	}
	set := &readerSet{member: member, readers: make([]*reader, 0, t.Partitions)}
	for i := range t.Partitions {
		if i == t.Partitions-added && !mutant.Is("added-partition-skipped") {
			policy = protocol.StartEarliest
		}
		s.openReader(g, set, policy)
	}
	at, _ := g.find(member)
	g.sets = slices.Insert(g.sets, at, set)
}

// openReader gives a set the reader of its next partition.
func (s *Service) openReader(g *groupDelivery, set *readerSet, policy protocol.StartPolicy) *reader {
	p := s.partition(g.topic, uint16(len(set.readers)))
	rd := &reader{part: p, loop: s.loops[p.journal], group: g}
	rd.it = rd.loop.reads.Prefetcher(&p.Partition, rd)
	k := ledger.Key{Group: g.id, Topic: g.topic, Partition: p.id, Member: set.member}
	if rd.cur = rd.loop.ledger.book.Cursor(k); rd.cur != nil {
		rd.cur.Configure(g.opts)
	} else {
		floor := p.startAt(0) - 1
		if policy == protocol.StartLatest {
			floor = p.Stable()
		}
		rd.cur = rd.loop.ledger.book.Open(k, g.opts, sequence(floor))
		rd.cur.Committed(sequence(p.Stable()))
	}
	set.readers = append(set.readers, rd)
	p.addReader(rd)
	return rd
}

// closeSet ends what readers do, and forgets their cursors.
func (s *Service) closeSet(set *readerSet) {
	for _, rd := range set.readers {
		rd.loop.detach(rd, true)
		rd.loop.letters.abandon(rd)
		rd.part.settled = add(rd.part.settled, rd.cur.Stats().Run)
		rd.loop.ledger.book.Forget(rd.cur)
		rd.part.removeReader(rd)
	}
}

// ledgerOptions are a group's delivery settings; what they leave open is the broker's.
func (s *Service) ledgerOptions(gs *metadata.GroupSettings) ledger.Options {
	o := ledger.DefaultOptions()
	o.Lease, o.MaxAttempts = s.cfg.Lease, min(gs.Attempts(s.cfg.MaxAttempts), ledger.MaxAttempts)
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

// GroupConfigured reports that a group's new settings are committed.
func (s *Service) GroupConfigured(group uint16) {
	g, m := s.groups[group], s.cfg.Host.Meta().Group(group)
	if g == nil || m == nil {
		return
	}
	s.configure(g, &m.Settings)
	for rd := range g.readers() {
		if g.paused {
			rd.dropCold()
		}
		rd.cur.Configure(g.opts)
		rd.loop.wake(rd)
	}
}

// configure takes the settings that can change.
func (s *Service) configure(g *groupDelivery, gs *metadata.GroupSettings) {
	opts := s.ledgerOptions(gs) // new ones, because the cursors keep theirs
	g.opts, g.handover, g.paused, g.filter = &opts, gs.Handover, gs.Paused, newTagFilter(gs.Tags, len(s.loops))
	g.maxAgeMs = uint64(gs.MaxAge.Milliseconds())
	g.paused = g.paused || s.withheld(g.id)
}

// GroupStarted reports whether it is committed where the group starts in each partition. The members of a broadcast group start one by one.
func (s *Service) GroupStarted(group uint16) bool {
	g := s.groups[group]
	// One that is not served at all, which is logged, has nothing to wait for.
	return g == nil || g.broadcast || g.sets[0].hasStarted()
}

// GroupDeleted reports that a group's deletion is committed.
func (s *Service) GroupDeleted(group uint16) {
	g := s.groups[group]
	if g == nil {
		return
	}
	delete(s.groups, group)
	for _, set := range g.sets {
		s.closeSet(set)
	}
}

// KnowsGroup reports whether a ledger has cursors of a group, even a deleted one. Its id must not be reused until then.
func (s *Service) KnowsGroup(group uint16) bool {
	return s.groups[group] != nil || slices.ContainsFunc(s.loops, func(d *Loop) bool { return d.ledger.book.Knows(group) })
}

// MemberJoined starts the cursors of a new member of a broadcast group.
func (s *Service) MemberJoined(group uint16, member uint64, policy protocol.StartPolicy) {
	if g := s.groups[group]; g != nil && g.set(member) == nil {
		s.openSet(g, member, policy, 0)
	}
}

// MemberStarted is GroupStarted for a member of a broadcast group.
func (s *Service) MemberStarted(group uint16, member uint64) bool {
	g := s.groups[group]
	if g == nil {
		return true
	}
	set := g.set(member)
	return set == nil || set.hasStarted()
}

// MemberGone forgets the cursors of a member of a broadcast group.
func (s *Service) MemberGone(group uint16, member uint64) {
	g := s.groups[group]
	if g == nil || !g.broadcast {
		return
	}
	if at, ok := g.find(member); ok {
		set := g.sets[at]
		g.sets = slices.Delete(g.sets, at, at+1)
		s.closeSet(set)
	}
}

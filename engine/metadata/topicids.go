package metadata

import (
	"hash/crc32"
	"slices"

	"github.com/mortarmq/mortarmq/engine/internal/incarnation"
	"github.com/mortarmq/mortarmq/internal/feature"
)

// From feature level 2 on, a topic id goes round a cycle: live, deleted, released, and live again under a new
// incarnation.

// topicIDs tracks the ids of deleted topics.
type topicIDs struct {
	// deleted and released are each ordered by the time of deletion.
	deleted, released []tombstone
	isReleased        map[uint16]bool
	incarnations      incarnation.Table
}

// tombstone is the id of a deleted topic and a hash of its name, which is 0 if it was deleted at feature level 1.
type tombstone struct {
	id       uint16
	nameHash uint32
}

const tombstoneLen = 2 + 4

func nameHash(name string) uint32 { return max(crc32.ChecksumIEEE([]byte(name)), 1) }

// TopicIDsReleased gives the Count ids that were deleted longest ago a new incarnation, this mutation's id, and makes
// them available to TopicCreated.
type TopicIDsReleased struct{ Count uint16 }

// Type returns TypeTopicIDsReleased.
func (*TopicIDsReleased) Type() Type { return TypeTopicIDsReleased }

func (m *TopicIDsReleased) appendFields(dst []byte) []byte { return be.AppendUint16(dst, m.Count) }

func (s *State) reusesIDs() bool { return feature.Level(s.level) >= feature.IDReuse.Level }

// Incarnations returns the current incarnation of every id.
func (s *State) Incarnations() incarnation.Table { return s.ids.incarnations }

// SpareTopicIDs counts the ids of deleted topics: those that await release, and those that are released.
func (s *State) SpareTopicIDs() (deleted, released int) {
	return len(s.ids.deleted), len(s.ids.released)
}

// IncarnationDeleted reports whether one incarnation of an id is known to be deleted. A released id does not count: on
// a follower, the records of its next topic can arrive before the mutation that creates it.
func (s *State) IncarnationDeleted(id uint16, inc uint64) bool {
	current := s.ids.incarnations.Of(id)
	return inc < current || (inc == current && s.TopicDeleted(id) && !s.ids.isReleased[id])
}

// sameNameReuseThreshold is how many deleted topics must share a name before that name may get one of their ids back.
const sameNameReuseThreshold = 1024

// ReusableTopicID returns the oldest released id that usable accepts, or 0.
//
// Clients detect a recreated topic by its new id, so a name does not get an id that it held last. The exception is a
// name that has been recreated so often that no other id is left.
func (s *State) ReusableTopicID(name string, usable func(id uint16) bool) uint16 {
	hash, held, oldestHeld := nameHash(name), 0, uint16(0)
	for _, t := range s.ids.released {
		if t.nameHash != hash {
			if usable(t.id) {
				return t.id
			}
			continue
		}
		if held++; oldestHeld == 0 && usable(t.id) {
			oldestHeld = t.id
		}
	}
	if held < sameNameReuseThreshold {
		return 0
	}
	return oldestHeld
}

// collectTombstones starts tracking the ids that were deleted at feature level 1.
func (s *State) collectTombstones() {
	for i := range s.lastTopic {
		if s.TopicDeleted(i + 1) {
			s.ids.deleted = append(s.ids.deleted, tombstone{id: i + 1})
		}
	}
}

func (t *topicIDs) release(mutation uint64, count int) error {
	if count == 0 || count > len(t.deleted) {
		return invalidMutation("%d topic ids are released, but %d are deleted", count, len(t.deleted))
	}
	changes := make(map[uint16]uint64, count)
	for _, tomb := range t.deleted[:count] {
		changes[tomb.id], t.isReleased[tomb.id] = mutation, true
	}
	t.released, t.deleted = append(t.released, t.deleted[:count]...), t.deleted[count:]
	t.incarnations = t.incarnations.With(changes)
	return nil
}

// markReused removes an id from the released ones, if it is among them.
func (t *topicIDs) markReused(id uint16) {
	if !t.isReleased[id] {
		return
	}
	delete(t.isReleased, id)
	i := slices.IndexFunc(t.released, func(tomb tombstone) bool { return tomb.id == id })
	copy(t.released[1:], t.released[:i]) // i is nearly always 0
	t.released = t.released[1:]
}

func (t *topicIDs) appendSnapshot(dst []byte) []byte {
	for _, list := range [][]tombstone{t.released, t.deleted} {
		dst = be.AppendUint32(dst, uint32(len(list)))
		for _, tomb := range list {
			dst = be.AppendUint32(be.AppendUint16(dst, tomb.id), tomb.nameHash)
		}
	}
	return t.incarnations.Append(dst)
}

func (s *State) readTopicIDs(r *reader) {
	t, seen := &s.ids, map[uint16]bool{}
	for _, list := range []*[]tombstone{&t.released, &t.deleted} {
		for range r.count(tombstoneLen) {
			tomb := tombstone{r.U16(), r.U32()}
			if !s.TopicDeleted(tomb.id) || seen[tomb.id] {
				r.fail("unexpected tombstone of topic id %d", tomb.id)
				return
			}
			*list, seen[tomb.id] = append(*list, tomb), true
		}
	}
	for _, tomb := range t.released {
		t.isReleased[tomb.id] = true
	}
	var err error
	t.incarnations, r.Rest, err = incarnation.Decode(r.Rest)
	if err != nil {
		r.fail("%v", err)
	}
}

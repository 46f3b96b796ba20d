package metadata

import (
	"hash/crc32"
	"slices"

	"github.com/mortarmq/mortarmq/engine/shard/incarnation"
)

// From feature level 2 on, topic ids are reused. An id goes through three stages. It is "live" while its topic exists.
// After the topic's deletion, it awaits release. A TopicIDsReleased mutation then "releases" it, which gives it a new
// incarnation and lets a new topic use it.

// deletedTopicIDs tracks the ids of deleted topics.
type deletedTopicIDs struct {
	// awaitingRelease and reusable are each ordered by the time of deletion.
	awaitingRelease, reusable []deletedTopicID
	isReusable                map[uint16]bool
	incarnations              incarnation.Table
}

// deletedTopicID is the id of a deleted topic, with a hash of the topic's name. The hash is 0 if the topic was deleted
// at feature level 1.
type deletedTopicID struct {
	id       uint16
	nameHash uint32
}

const deletedTopicIDLen = 2 + 4

func nameHash(name string) uint32 { return max(crc32.ChecksumIEEE([]byte(name)), 1) }

// TopicIDsReleased makes the Count topic ids that were deleted longest ago available to TopicCreated. Each gets a new
// incarnation, whose number is the id of this mutation.
type TopicIDsReleased struct{ Count uint16 }

// Type returns TypeTopicIDsReleased.
func (*TopicIDsReleased) Type() Type { return TypeTopicIDsReleased }

func (m *TopicIDsReleased) appendFields(dst []byte) []byte {
	return bigEndian.AppendUint16(dst, m.Count)
}

func (s *State) reusesTopicIDs() bool {
	return s.FeatureLevel() >= idReuseLevel
}

// Incarnations returns the current incarnation of every id.
func (s *State) Incarnations() incarnation.Table { return s.deletedTopicIDs.incarnations }

// SpareTopicIDs counts the ids of deleted topics. released is the number that new topics may use. deleted is the number
// that still wait for a TopicIDsReleased mutation.
func (s *State) SpareTopicIDs() (deleted, released int) {
	return len(s.deletedTopicIDs.awaitingRelease), len(s.deletedTopicIDs.reusable)
}

// IncarnationDeleted reports whether the topic with this id and incarnation is known to be deleted. If the id is
// available for reuse and inc is its new incarnation, the result is false although no such topic exists yet. The reason
// is that on a follower, the records of the new topic can arrive before the mutation that creates it.
func (s *State) IncarnationDeleted(id uint16, inc uint64) bool {
	current := s.deletedTopicIDs.incarnations.Of(id)
	return inc < current || (inc == current && s.TopicDeleted(id) && !s.deletedTopicIDs.isReusable[id])
}

// sameNameReuseThreshold is how many reusable ids must have belonged to topics of one name before a new topic of that
// name may get one of them; see ReusableTopicID.
const sameNameReuseThreshold = 1024

// ReusableTopicID returns the id of a deleted topic for a new topic with the given name, or 0 if there is none. It
// picks the oldest id that TopicIDsReleased has made available and for which usable returns true.
//
// Clients detect a recreated topic by its new id, so a topic does not get an id whose last topic had the same name.
// There is one exception: if no other id is usable and at least sameNameReuseThreshold released ids had that name, the
// oldest usable one of those is returned.
func (s *State) ReusableTopicID(name string, usable func(id uint16) bool) uint16 {
	hash, held, oldestHeld := nameHash(name), 0, uint16(0)
	for _, t := range s.deletedTopicIDs.reusable {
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

// collectDeletedTopicIDs queues the ids of all deleted topics for release. Feature level 1 did not track them.
func (s *State) collectDeletedTopicIDs() {
	for i := range s.highestTopicID {
		if s.TopicDeleted(i + 1) {
			s.deletedTopicIDs.awaitingRelease = append(s.deletedTopicIDs.awaitingRelease, deletedTopicID{id: i + 1})
		}
	}
}

func (t *deletedTopicIDs) releaseOldest(mutation uint64, count int) error {
	if count == 0 || count > len(t.awaitingRelease) {
		return invalidMutationError("%d topic ids are released, but %d are deleted", count, len(t.awaitingRelease))
	}
	changes := make(map[uint16]uint64, count)
	for _, tomb := range t.awaitingRelease[:count] {
		changes[tomb.id], t.isReusable[tomb.id] = mutation, true
	}
	t.reusable, t.awaitingRelease = append(t.reusable, t.awaitingRelease[:count]...), t.awaitingRelease[count:]
	t.incarnations = t.incarnations.With(changes)
	return nil
}

// markReused removes id from the ids that are available for reuse, if it is among them.
func (t *deletedTopicIDs) markReused(id uint16) {
	if !t.isReusable[id] {
		return
	}
	delete(t.isReusable, id)
	i := slices.IndexFunc(t.reusable, func(tomb deletedTopicID) bool { return tomb.id == id })
	copy(t.reusable[1:], t.reusable[:i]) // i is nearly always 0
	t.reusable = t.reusable[1:]
}

func (t *deletedTopicIDs) appendSnapshot(dst []byte) []byte {
	for _, list := range [][]deletedTopicID{t.reusable, t.awaitingRelease} {
		dst = bigEndian.AppendUint32(dst, uint32(len(list)))
		for _, tomb := range list {
			dst = bigEndian.AppendUint32(bigEndian.AppendUint16(dst, tomb.id), tomb.nameHash)
		}
	}
	return t.incarnations.Append(dst)
}

func (s *State) readDeletedTopicIDs(r *fieldReader) {
	t, seen := &s.deletedTopicIDs, map[uint16]bool{}
	for _, list := range []*[]deletedTopicID{&t.reusable, &t.awaitingRelease} {
		for range r.readCount(deletedTopicIDLen) {
			tomb := deletedTopicID{r.U16(), r.U32()}
			if !s.TopicDeleted(tomb.id) || seen[tomb.id] {
				r.fail("unexpected tombstone of topic id %d", tomb.id)
				return
			}
			*list, seen[tomb.id] = append(*list, tomb), true
		}
	}
	for _, tomb := range t.reusable {
		t.isReusable[tomb.id] = true
	}
	var err error
	t.incarnations, r.Rest, err = incarnation.Decode(r.Rest)
	if err != nil {
		r.fail("%v", err)
	}
}

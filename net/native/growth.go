package native

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"hash/maphash"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/protocol"
)

// maxTrackedTopics bounds the topics that a connection remembers. Beyond it, the connection counts as using every
// topic.
const maxTrackedTopics = 4096

var topicNameHashSeed = maphash.MakeSeed()

// usedTopicSet records the topics that a connection has used. Adding partitions or adopting a topic breaks some
// clients, which Server.FixedCountUser and Server.PlainTopicUsers name beforehand. The loop adds topics, and any
// goroutine may read them.
type usedTopicSet struct {
	// followsPartitionGrowth is set once the client has sent PARTITIONS.
	followsPartitionGrowth atomic.Bool
	// watched is the topic whose growth the client wants announced, or nil.
	watched atomic.Pointer[port.Topic]
	// recentIDs caches ids that are in idsAndNameHashes, indexed by their low bits, so that a publish takes no lock. It
	// belongs to the loop.
	recentIDs [8]uint16

	mu               sync.Mutex
	idsAndNameHashes map[uint64]struct{} // topic ids, and hashes of topic names
}

func (u *usedTopicSet) addID(id uint16) {
	if slot := &u.recentIDs[int(id)%len(u.recentIDs)]; *slot != id {
		*slot = id
		u.add(uint64(id))
	}
}

func (u *usedTopicSet) add(key uint64) {
	if _, known := u.idsAndNameHashes[key]; known { // the loop is the only writer, so it may read without the lock
		return
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.idsAndNameHashes == nil {
		u.idsAndNameHashes = map[uint64]struct{}{}
	}
	if len(u.idsAndNameHashes) < maxTrackedTopics {
		u.idsAndNameHashes[key] = struct{}{}
	}
}

// addTopicOfRequest records the topic of a request other than a publish. A lookup counts, because it is all that an
// idle producer has sent on its connection.
func (u *usedTopicSet) addTopicOfRequest(op protocol.Op, payload []byte) {
	switch op {
	case protocol.OpDeclare:
		var m protocol.Declare
		if m.Decode(payload) == nil && m.Flags&protocol.DeclareFlagGrow == 0 {
			u.add(maphash.Bytes(topicNameHashSeed, m.Topic))
		}
	case protocol.OpSub:
		var m protocol.Sub
		if m.Decode(payload) == nil {
			u.addID(m.TopicID)
		}
	case protocol.OpFetch, protocol.OpTxPrepare, protocol.OpTxListen, protocol.OpPubOnce:
		if len(payload) >= 4 {
			u.addID(uint16(binary.BigEndian.Uint32(payload)))
		}
	default:
	}
}

func (u *usedTopicSet) has(id uint16, name string) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	_, byID := u.idsAndNameHashes[uint64(id)]
	_, byName := u.idsAndNameHashes[maphash.String(topicNameHashSeed, name)]
	return byID || byName || len(u.idsAndNameHashes) == maxTrackedTopics
}

var _ coord.FixedCountClient = (*conn)(nil)

// AssumesFixedCount implements coord.FixedCountClient.
func (c *conn) AssumesFixedCount() bool { return !c.usedTopics.followsPartitionGrowth.Load() }

// handlePartitions responds to PARTITIONS directly from the topic registry, without queuing a request for the engine.
func (c *conn) handlePartitions(payload []byte) {
	var m protocol.PartitionsQuery
	if err := m.Decode(payload); err != nil {
		c.failAndClose(protocol.CodeMalformedPayload, protocol.OpPartitions, errorText(err, protocol.CodeMalformedPayload))
		return
	}
	c.usedTopics.followsPartitionGrowth.Store(true)
	c.interruptPulls()
	if !c.enforceInFlightLimit(protocol.OpPartitions) {
		return
	}
	var result protocol.PartitionsResult
	t := c.srv.topicOf(m.TopicID, m.Incarnation)
	if t != nil && (c.grants == nil || c.session.Allowed(access.Need{Action: access.Describe, Topic: t.Name})) {
		if m.Watch {
			c.usedTopics.watched.Store(t)
			// Growth that was announced before the watch began is in the registry by now.
			t = cmp.Or(c.srv.topicOf(m.TopicID, t.Incarnation), t)
		}
		result.Partitions = t.Partitions
		if m.ForIDs {
			result.Partitions -= t.Added
		}
	}
	c.Complete(c.newRequestNumber(), result.AppendOK(nil))
}

// AnnounceGrowth sends a topic's new partition count to the connections that watch it. It is for engine.Options. Any
// goroutine may call it.
func (s *Server) AnnounceGrowth(id, partitions uint16) {
	frame := (&protocol.PartitionsResult{Partitions: partitions}).AppendOK(nil)
	for _, c := range s.registry.list() {
		if t := c.usedTopics.watched.Load(); t != nil && t.ID == id && s.topicOf(uint32(id), t.Incarnation) != nil {
			c.Push(frame)
			c.Flush()
		}
	}
}

// FixedCountUser describes the oldest connection that has used a topic and cannot follow added partitions, or returns
// "". It is for engine.Options. Any goroutine may call it.
func (s *Server) FixedCountUser(id uint16, name string) string {
	users := slices.DeleteFunc(s.registry.list(), func(c *conn) bool {
		return !c.AssumesFixedCount() || !c.usedTopics.has(id, name)
	})
	if len(users) == 0 {
		return ""
	}
	c := slices.MinFunc(users, func(a, b *conn) int { return cmp.Compare(a.id, b.id) })
	text := fmt.Sprintf("connection %d from %s", c.id, c.addr)
	if len(users) > 1 {
		text += fmt.Sprintf(" (like %d more)", len(users)-1)
	}
	return text
}

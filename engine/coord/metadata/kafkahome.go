package metadata

import (
	"bytes"
	"encoding/json"
	"fmt"

	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/protocol"
)

// MaxKafkaHomeLen bounds the JSON of a kafkahome.State, in bytes.
const MaxKafkaHomeLen = 2 << 20

// If the replica group has a kafkahome.State, the snapshot has version 7. That is a prefix, followed by a complete
// snapshot of an earlier version:
//
//	u8 version (7) | length u32 | the state as canonical JSON | snapshot
const kafkaHomeSnapshotVersion = 7

// KafkaHomeChanged is the mutation that replaces the kafkahome.State. That state describes the Kafka cluster of several
// replica groups that this one belongs to, and whether this one is its home or a secondary.
type KafkaHomeChanged struct{ State kafkahome.State }

// Type returns TypeKafkaHomeChanged.
func (*KafkaHomeChanged) Type() Type { return TypeKafkaHomeChanged }

func (m *KafkaHomeChanged) appendFields(dst []byte) []byte {
	text := kafkaHomeJSON(&m.State)
	return append(bigEndian.AppendUint32(dst, uint32(len(text))), text...)
}

func kafkaHomeJSON(s *kafkahome.State) []byte {
	text, _ := json.Marshal(s) // text and numbers always encode
	return text
}

func (r *fieldReader) readKafkaHomeChanged() *KafkaHomeChanged {
	m := new(KafkaHomeChanged)
	text := r.Take(r.readCount(1))
	if r.Bad {
		return m
	}
	err := json.Unmarshal(text, &m.State)
	if err == nil {
		err = m.State.Validate()
	}
	if err != nil {
		r.fail("the Kafka cluster: %v", err)
	} else if !bytes.Equal(kafkaHomeJSON(&m.State), text) {
		r.fail("the Kafka cluster is not in its canonical form")
	}
	return m
}

// KafkaHome returns the replica group's membership in a Kafka cluster of several replica groups, or nil. Unlike other
// results of the State, it stays valid after Apply, and any goroutine may read it.
func (s *State) KafkaHome() *kafkahome.State { return s.kafkaHome }

// PlanKafkaHome passes the current kafkahome.State to edit, and returns the mutation that stores the result. It returns
// nil if the result is unchanged. edit must not modify the slices or maps that its argument refers to.
func (s *State) PlanKafkaHome(edit func(kafkahome.State) (kafkahome.State, error)) (*KafkaHomeChanged, error) {
	var was kafkahome.State
	if s.kafkaHome != nil {
		was = *s.kafkaHome
	}
	next, err := edit(was)
	if err == nil {
		err = next.Validate()
	}
	switch text := kafkaHomeJSON(&next); {
	case err != nil, bytes.Equal(text, kafkaHomeJSON(&was)):
		return nil, err
	case len(text) > MaxKafkaHomeLen:
		return nil, fmt.Errorf("the record of the Kafka cluster has %d bytes, and the limit is %d: "+
			"delete spread topics: %w", len(text), MaxKafkaHomeLen, protocol.CodeInvalidRoute)
	}
	return &KafkaHomeChanged{next}, nil
}

func (s *State) applyKafkaHomeChanged(m *KafkaHomeChanged) error {
	if s.FeatureLevel() < kafkaHomeLevel {
		return invalidMutationError("a Kafka cluster of replica groups at feature level %d", s.FeatureLevel())
	}
	s.kafkaHome = &m.State
	return nil
}

// appendKafkaHomePrefix appends the prefix of a version 7 snapshot, or nothing if there is no kafkahome.State.
func (s *State) appendKafkaHomePrefix(dst []byte) []byte {
	if s.kafkaHome == nil {
		return dst
	}
	return (&KafkaHomeChanged{*s.kafkaHome}).appendFields(append(dst, kafkaHomeSnapshotVersion))
}

// decodeKafkaHomeSnapshot decodes a version 7 snapshot: a prefix with the kafkahome.State, followed by a snapshot of an
// earlier version.
func decodeKafkaHomeSnapshot(b []byte) (*State, error) {
	r := newFieldReader(b[1:])
	m := r.readKafkaHomeChanged()
	if len(r.Rest) == 0 || r.Rest[0] == kafkaHomeSnapshotVersion {
		r.fail("no snapshot follows the Kafka cluster")
	}
	if r.Bad {
		return nil, fmt.Errorf("metadata snapshot (%d bytes): %w", len(b), r.firstError())
	}
	s, err := DecodeSnapshot(r.Rest)
	if err != nil {
		return nil, err
	}
	if err := s.applyKafkaHomeChanged(m); err != nil {
		return nil, fmt.Errorf("metadata snapshot (%d bytes): %w: %w", len(b), err, ErrMalformed)
	}
	return s, nil
}

// canAdoptPlainTopic reports whether r, the first route for its topic name, may turn the plain topic t into a spread
// topic. That is allowed only on the home of a Kafka cluster, and only if r is active and has t as its only placement.
func (s *State) canAdoptPlainTopic(r *Route, t *Topic) bool {
	return s.kafkaHome.IsHome() && r.State == protocol.RouteActive && r.Local == 0 && len(r.Shares) == 1 &&
		r.Shares[0].Partitions == t.Partitions
}

// PlanAdoption is like PlanRoute, for a route that turns an existing plain topic into a spread topic. Only the home of
// a Kafka cluster can do that.
func (s *State) PlanAdoption(r *protocol.TopicRoute, cluster [16]byte) (*Route, error) {
	next, t := &Route{TopicRoute: *r, Local: r.ShareOf(cluster)}, s.topicsByName[r.Topic]
	refuse := func(format string, args ...any) (*Route, error) {
		return nil, fmt.Errorf("topic %.64q cannot be adopted: %s: %w",
			r.Topic, fmt.Sprintf(format, args...), protocol.CodeRouteConflict)
	}
	switch {
	case s.routes.table.Find(r.Topic) != nil:
		return s.PlanRoute(r, cluster)
	case t == nil || !s.canAdoptPlainTopic(next, t):
		return refuse("the home has no such topic with %d partitions; repeat the command", r.Partitions())
	}
	for _, g := range t.Groups() {
		switch {
		case g.Settings.Shared:
			return refuse("it has the share group or work queue %q; delete that first", g.Name)
		case len(g.Members) > 0:
			return refuse("its native consumer group %q has members, which would miss the new partitions; "+
				"stop them until the topic is adopted", g.Name)
		}
	}
	return next, nil
}

package metadata

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/mortarmq/mortarmq/internal/bytereader"
	"github.com/mortarmq/mortarmq/protocol"
)

// Version is the format version of mutations and snapshots that this package reads and writes.
const Version = 1

// maxNameLen bounds a name in the log: "$dlq." and the longest group name.
const maxNameLen = protocol.MaxTopicLen

// maxSettingsLen bounds the settings of one topic or group in the log, in bytes.
const maxSettingsLen = 4096

// ErrMalformed is wrapped by every error about bytes that are not a valid mutation or snapshot.
var ErrMalformed = errors.New("malformed metadata")

var be = binary.BigEndian

// AppendMutation appends the encoding of m. The Check functions ensure that names have at most 255 bytes.
func AppendMutation(dst []byte, m Mutation) []byte {
	dst = append(dst, Version, byte(m.Type()))
	return m.appendFields(dst)
}

func appendString[T string | []byte](dst []byte, s T) []byte {
	dst = be.AppendUint16(dst, uint16(len(s)))
	return append(dst, s...)
}

func (m *TopicCreated) appendFields(dst []byte) []byte {
	dst = be.AppendUint16(dst, m.Topic)
	dst = be.AppendUint16(dst, m.Partitions)
	dst = appendString(dst, m.Name)
	return appendString(dst, m.Settings.storedJSON())
}

func (m *TopicDeleted) appendFields(dst []byte) []byte { return be.AppendUint16(dst, m.Topic) }

func (m *GroupCreated) appendFields(dst []byte) []byte {
	dst = be.AppendUint16(dst, m.Group)
	dst = be.AppendUint16(dst, m.Topic)
	dst = append(dst, byte(m.Policy))
	dst = appendString(dst, m.Name)
	return appendString(dst, m.Settings.AppendJSON(nil))
}

func (m *GroupDeleted) appendFields(dst []byte) []byte { return be.AppendUint16(dst, m.Group) }

func (m *MemberJoined) appendFields(dst []byte) []byte {
	dst = be.AppendUint16(dst, m.Group)
	dst = be.AppendUint64(dst, m.Member)
	return be.AppendUint32(dst, m.MembershipEpoch)
}

func (m *MemberLeft) appendFields(dst []byte) []byte {
	dst = be.AppendUint16(dst, m.Group)
	dst = be.AppendUint64(dst, m.Member)
	return be.AppendUint32(dst, m.MembershipEpoch)
}

// assignedPartLen is the encoded length of one AssignedPart.
const assignedPartLen = 2 + 8 + 8

func (m *Assigned) appendFields(dst []byte) []byte {
	dst = be.AppendUint16(dst, m.Group)
	dst = be.AppendUint32(dst, m.MembershipEpoch)
	dst = be.AppendUint32(dst, m.AssignmentEpoch)
	dst = be.AppendUint32(dst, uint32(len(m.Parts)))
	for _, p := range m.Parts {
		dst = be.AppendUint16(dst, p.Partition)
		dst = be.AppendUint64(dst, p.Member)
		dst = be.AppendUint64(dst, p.OwnershipEpoch)
	}
	return dst
}

func (m *LeaderChanged) appendFields(dst []byte) []byte { return be.AppendUint16(dst, m.Node) }

func (m *GroupChanged) appendFields(dst []byte) []byte {
	dst = be.AppendUint16(dst, m.Group)
	return appendString(dst, m.Settings.AppendJSON(nil))
}

func (m *TopicChanged) appendFields(dst []byte) []byte {
	dst = be.AppendUint16(dst, m.Topic)
	return appendString(dst, m.Settings.storedJSON())
}

// trimmedPartLen is the encoded length of one TrimmedPart.
const trimmedPartLen = 2 + 8

func (m *TopicTrimmed) appendFields(dst []byte) []byte {
	dst = be.AppendUint16(dst, m.Topic)
	dst = be.AppendUint32(dst, uint32(len(m.Parts)))
	for _, p := range m.Parts {
		dst = be.AppendUint16(dst, p.Partition)
		dst = be.AppendUint64(dst, p.First)
	}
	return dst
}

// DecodeMutation reads one mutation; nothing of it aliases b. The error wraps ErrMalformed.
func DecodeMutation(b []byte) (Mutation, error) {
	r := newReader(b)
	if v := r.U8(); !r.Bad && v != Version {
		return nil, fmt.Errorf("mutation has version %d, this broker reads version %d: upgrade it: %w", v, Version, ErrMalformed)
	}
	t := Type(r.U8())
	var m Mutation
	switch t {
	case TypeTopicCreated:
		m = r.topicCreated()
	case TypeTopicDeleted:
		m = &TopicDeleted{Topic: r.U16()}
	case TypeGroupCreated:
		x := &GroupCreated{Group: r.U16(), Topic: r.U16(), Policy: r.policy(), Name: r.name()}
		x.Settings = r.groupSettings()
		m = x
	case TypeGroupDeleted:
		m = &GroupDeleted{Group: r.U16()}
	case TypeMemberJoined:
		m = &MemberJoined{Group: r.U16(), Member: r.U64(), MembershipEpoch: r.U32()}
	case TypeMemberLeft:
		m = &MemberLeft{Group: r.U16(), Member: r.U64(), MembershipEpoch: r.U32()}
	case TypeAssigned:
		x := &Assigned{Group: r.U16(), MembershipEpoch: r.U32(), AssignmentEpoch: r.U32()}
		x.Parts = make([]AssignedPart, r.count(assignedPartLen))
		for i := range x.Parts {
			x.Parts[i] = AssignedPart{Partition: r.U16(), Member: r.U64(), OwnershipEpoch: r.U64()}
		}
		m = x
	case TypeLeaderChanged:
		m = &LeaderChanged{Node: r.U16()}
	case TypeGroupChanged:
		x := &GroupChanged{Group: r.U16()}
		x.Settings = r.groupSettings()
		m = x
	case TypeTopicChanged:
		x := &TopicChanged{Topic: r.U16()}
		x.Settings = r.topicSettings()
		m = x
	case TypeTopicTrimmed:
		x := &TopicTrimmed{Topic: r.U16()}
		x.Parts = make([]TrimmedPart, r.count(trimmedPartLen))
		for i := range x.Parts {
			x.Parts[i] = TrimmedPart{Partition: r.U16(), First: r.U64()}
		}
		m = x
	case TypeTopicGrown:
		m = &TopicGrown{Topic: r.U16(), Partitions: r.U16()}
	case TypeKafkaHomeChanged:
		m = r.kafkaHomeChanged()
	case TypeWriteFence:
		m = r.writeFence()
	case TypeFeatureLevel:
		m = &FeatureLevel{Level: r.U16()}
	case TypeTopicIDsReleased:
		m = &TopicIDsReleased{Count: r.U16()}
	case TypeRouteChanged:
		m = r.routeChanged()
	case TypeDefinitionStamped:
		m = r.definitionStamped()
	default:
		if !r.Bad {
			return nil, fmt.Errorf("unknown mutation type %d: %w", t, ErrMalformed)
		}
	}
	if err := r.finish(); err != nil {
		return nil, fmt.Errorf("mutation (%v, %d bytes): %w", t, len(b), err)
	}
	return m, nil
}

// reader decodes the fields of a mutation or snapshot, and can say why it failed.
type reader struct {
	bytereader.Reader
	invalid error // set if fail reported the first failure
}

func newReader(b []byte) reader { return reader{Reader: bytereader.Reader{Rest: b}} }

// failure returns the first failure, or nil.
func (r *reader) failure() error {
	if r.Bad && r.invalid == nil {
		return fmt.Errorf("%d bytes missing: %w", r.Missing, ErrMalformed)
	}
	return r.invalid
}

// count reads the number of elements that follow, each at least size bytes long: a count that the rest can't hold fails
// before anything is allocated for it.
func (r *reader) count(size int) int {
	n := r.U32()
	if !r.Bad && uint64(n)*uint64(size) > uint64(len(r.Rest)) {
		r.fail("%d elements announced, but only %d bytes left", n, len(r.Rest))
		return 0
	}
	return int(n)
}

func (r *reader) fail(format string, args ...any) {
	if !r.Bad {
		r.Bad, r.invalid = true, fmt.Errorf("%s: %w", fmt.Sprintf(format, args...), ErrMalformed)
	}
}

func (r *reader) bytes(limit int) []byte {
	n := int(r.U16())
	if n > limit {
		r.fail("a field of %d bytes, at most %d are allowed", n, limit)
		return nil
	}
	return r.Take(n)
}

func (r *reader) name() string { return string(r.bytes(maxNameLen)) }

func (r *reader) topicCreated() *TopicCreated {
	return &TopicCreated{Topic: r.U16(), Partitions: r.U16(), Name: r.name(), Settings: r.topicSettings()}
}

func (r *reader) policy() protocol.StartPolicy {
	p := protocol.StartPolicy(r.U8())
	if p > protocol.StartLatest {
		r.fail("start policy %d", p)
	}
	return p
}

func (r *reader) topicSettings() TopicSettings {
	b := r.bytes(maxSettingsLen)
	if r.Bad {
		return TopicSettings{}
	}
	s, err := parseTopicSettings(b, func(*topicSettingsJSON) error { return nil })
	if err == nil && string(s.AppendJSON(nil)) != string(b) {
		r.fail("topic settings are not in their canonical form")
	} else if err == nil && s.Kafka != "" {
		s, err = parseTopicSettings(b, (*topicSettingsJSON).normalizeStored)
	}
	if err != nil {
		r.fail("%v", err)
	}
	return s
}

func (r *reader) groupSettings() GroupSettings {
	b := r.bytes(maxSettingsLen)
	if r.Bad {
		return GroupSettings{}
	}
	s, err := ParseGroupSettings(b)
	if err != nil {
		r.fail("%v", err)
	} else if string(s.AppendJSON(nil)) != string(b) {
		r.fail("group settings are not in their canonical form")
	}
	return s
}

func (r *reader) finish() error {
	if !r.Bad && len(r.Rest) > 0 {
		r.fail("%d bytes too many", len(r.Rest))
	}
	return r.failure()
}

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

// maxNameLen is the longest name in the log, in bytes. It has space for "$dlq." followed by the longest group name.
const maxNameLen = protocol.MaxTopicLen

// maxSettingsLen bounds the settings of one topic or group in the log, in bytes.
const maxSettingsLen = 4096

// ErrMalformed is wrapped by every error about bytes that are not a valid mutation or snapshot.
var ErrMalformed = errors.New("malformed metadata")

// bigEndian is the byte order of mutations and snapshots.
var bigEndian = binary.BigEndian

// AppendMutation appends the encoding of m. The Check functions ensure that names have at most 255 bytes.
func AppendMutation(dst []byte, m Mutation) []byte {
	dst = append(dst, Version, byte(m.Type()))
	return m.appendFields(dst)
}

func appendString[T string | []byte](dst []byte, s T) []byte {
	dst = bigEndian.AppendUint16(dst, uint16(len(s)))
	return append(dst, s...)
}

func (m *TopicCreated) appendFields(dst []byte) []byte {
	dst = bigEndian.AppendUint16(dst, m.Topic)
	dst = bigEndian.AppendUint16(dst, m.Partitions)
	dst = appendString(dst, m.Name)
	return appendString(dst, m.Settings.storedJSON())
}

func (m *TopicDeleted) appendFields(dst []byte) []byte { return bigEndian.AppendUint16(dst, m.Topic) }

func (m *GroupCreated) appendFields(dst []byte) []byte {
	dst = bigEndian.AppendUint16(dst, m.Group)
	dst = bigEndian.AppendUint16(dst, m.Topic)
	dst = appendStartPolicy(dst, m.Policy, m.Implicit)
	dst = appendString(dst, m.Name)
	return appendString(dst, m.Settings.AppendJSON(nil))
}

func (m *GroupDeleted) appendFields(dst []byte) []byte { return bigEndian.AppendUint16(dst, m.Group) }

func (m *MemberJoined) appendFields(dst []byte) []byte {
	dst = bigEndian.AppendUint16(dst, m.Group)
	dst = bigEndian.AppendUint64(dst, m.Member)
	return bigEndian.AppendUint32(dst, m.MembershipEpoch)
}

func (m *MemberLeft) appendFields(dst []byte) []byte {
	dst = bigEndian.AppendUint16(dst, m.Group)
	dst = bigEndian.AppendUint64(dst, m.Member)
	return bigEndian.AppendUint32(dst, m.MembershipEpoch)
}

// assignedPartLen is the encoded length of one AssignedPart.
const assignedPartLen = 2 + 8 + 8

func (m *Assigned) appendFields(dst []byte) []byte {
	dst = bigEndian.AppendUint16(dst, m.Group)
	dst = bigEndian.AppendUint32(dst, m.MembershipEpoch)
	dst = bigEndian.AppendUint32(dst, m.AssignmentEpoch)
	dst = bigEndian.AppendUint32(dst, uint32(len(m.Parts)))
	for _, p := range m.Parts {
		dst = bigEndian.AppendUint16(dst, p.Partition)
		dst = bigEndian.AppendUint64(dst, p.Member)
		dst = bigEndian.AppendUint64(dst, p.OwnershipEpoch)
	}
	return dst
}

func (m *LeaderChanged) appendFields(dst []byte) []byte { return bigEndian.AppendUint16(dst, m.Node) }

func (m *GroupChanged) appendFields(dst []byte) []byte {
	dst = bigEndian.AppendUint16(dst, m.Group)
	return appendString(dst, m.Settings.AppendJSON(nil))
}

func (m *TopicChanged) appendFields(dst []byte) []byte {
	dst = bigEndian.AppendUint16(dst, m.Topic)
	return appendString(dst, m.Settings.storedJSON())
}

// trimmedPartLen is the encoded length of one TrimmedPart.
const trimmedPartLen = 2 + 8

func (m *TopicTrimmed) appendFields(dst []byte) []byte {
	dst = bigEndian.AppendUint16(dst, m.Topic)
	dst = bigEndian.AppendUint32(dst, uint32(len(m.Parts)))
	for _, p := range m.Parts {
		dst = bigEndian.AppendUint16(dst, p.Partition)
		dst = bigEndian.AppendUint64(dst, p.First)
	}
	return dst
}

// DecodeMutation reads one mutation. The result shares no memory with b. The error wraps ErrMalformed.
func DecodeMutation(b []byte) (Mutation, error) {
	r := newFieldReader(b)
	if v := r.U8(); !r.Bad && v != Version {
		return nil, fmt.Errorf("mutation has version %d, this broker reads version %d: upgrade it: %w", v, Version, ErrMalformed)
	}
	t := Type(r.U8())
	var m Mutation
	switch t {
	case TypeTopicCreated:
		m = r.readTopicCreated()
	case TypeTopicDeleted:
		m = &TopicDeleted{Topic: r.U16()}
	case TypeGroupCreated:
		x := &GroupCreated{Group: r.U16(), Topic: r.U16()}
		x.Policy, x.Implicit = r.readStartPolicy()
		x.Name, x.Settings = r.readName(), r.readGroupSettings()
		m = x
	case TypeGroupDeleted:
		m = &GroupDeleted{Group: r.U16()}
	case TypeMemberJoined:
		m = &MemberJoined{Group: r.U16(), Member: r.U64(), MembershipEpoch: r.U32()}
	case TypeMemberLeft:
		m = &MemberLeft{Group: r.U16(), Member: r.U64(), MembershipEpoch: r.U32()}
	case TypeAssigned:
		x := &Assigned{Group: r.U16(), MembershipEpoch: r.U32(), AssignmentEpoch: r.U32()}
		x.Parts = make([]AssignedPart, r.readCount(assignedPartLen))
		for i := range x.Parts {
			x.Parts[i] = AssignedPart{Partition: r.U16(), Member: r.U64(), OwnershipEpoch: r.U64()}
		}
		m = x
	case TypeLeaderChanged:
		m = &LeaderChanged{Node: r.U16()}
	case TypeGroupChanged:
		x := &GroupChanged{Group: r.U16()}
		x.Settings = r.readGroupSettings()
		m = x
	case TypeGroupDeclared:
		m = &GroupDeclared{Group: r.U16(), Settings: r.readGroupSettings()}
	case TypeTopicChanged:
		x := &TopicChanged{Topic: r.U16()}
		x.Settings = r.readTopicSettings()
		m = x
	case TypeTopicTrimmed:
		x := &TopicTrimmed{Topic: r.U16()}
		x.Parts = make([]TrimmedPart, r.readCount(trimmedPartLen))
		for i := range x.Parts {
			x.Parts[i] = TrimmedPart{Partition: r.U16(), First: r.U64()}
		}
		m = x
	case TypeTopicGrown:
		m = &TopicGrown{Topic: r.U16(), Partitions: r.U16()}
	case TypeKafkaHomeChanged:
		m = r.readKafkaHomeChanged()
	case TypeWriteFence:
		m = r.readWriteFence()
	case TypeFeatureLevel:
		m = &FeatureLevel{Level: r.U16()}
	case TypeTopicIDsReleased:
		m = &TopicIDsReleased{Count: r.U16()}
	case TypeRouteChanged:
		m = r.readRouteChanged()
	case TypeDefinitionStamped:
		m = r.readDefinitionStamped()
	default:
		if !r.Bad {
			return nil, fmt.Errorf("unknown mutation type %d: %w", t, ErrMalformed)
		}
	}
	if err := r.checkFullyRead(); err != nil {
		return nil, fmt.Errorf("mutation (%v, %d bytes): %w", t, len(b), err)
	}
	return m, nil
}

// fieldReader decodes the fields of a mutation or snapshot, and can say why it failed.
type fieldReader struct {
	bytereader.Reader
	validationErr error // the first failure, unless that was running out of bytes
}

func newFieldReader(b []byte) fieldReader { return fieldReader{Reader: bytereader.Reader{Rest: b}} }

// firstError returns the first failure, or nil.
func (r *fieldReader) firstError() error {
	if r.Bad && r.validationErr == nil {
		return fmt.Errorf("%d bytes missing: %w", r.Missing, ErrMalformed)
	}
	return r.validationErr
}

// readCount reads the number of elements that follow. size is the minimum length of one element in bytes. readCount
// fails if the remaining bytes cannot hold all the elements, so that a corrupt count causes no large allocation.
func (r *fieldReader) readCount(size int) int {
	n := r.U32()
	if !r.Bad && uint64(n)*uint64(size) > uint64(len(r.Rest)) {
		r.fail("%d elements announced, but only %d bytes left", n, len(r.Rest))
		return 0
	}
	return int(n)
}

func (r *fieldReader) fail(format string, args ...any) {
	if !r.Bad {
		r.Bad, r.validationErr = true, fmt.Errorf("%s: %w", fmt.Sprintf(format, args...), ErrMalformed)
	}
}

func (r *fieldReader) readBytes(limit int) []byte {
	n := int(r.U16())
	if n > limit {
		r.fail("a field of %d bytes, at most %d are allowed", n, limit)
		return nil
	}
	return r.Take(n)
}

func (r *fieldReader) readName() string { return string(r.readBytes(maxNameLen)) }

func (r *fieldReader) readTopicCreated() *TopicCreated {
	return &TopicCreated{Topic: r.U16(), Partitions: r.U16(), Name: r.readName(), Settings: r.readTopicSettings()}
}

func (r *fieldReader) readTopicSettings() TopicSettings {
	b := r.readBytes(maxSettingsLen)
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

func (r *fieldReader) readGroupSettings() GroupSettings {
	b := r.readBytes(maxSettingsLen)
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

func (r *fieldReader) checkFullyRead() error {
	if !r.Bad && len(r.Rest) > 0 {
		r.fail("%d bytes too many", len(r.Rest))
	}
	return r.firstError()
}

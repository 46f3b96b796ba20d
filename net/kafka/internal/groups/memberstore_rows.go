package groups

import (
	"errors"
	"time"

	"github.com/mortarmq/mortarmq/internal/bytereader"
	"github.com/mortarmq/mortarmq/net/kafka/internal/membership"
)

// The members' table has one row per group, whose key is the group's name. Integers are big-endian, and a text is a u32
// length and that many bytes.
//
//	value   version u8 | cluster id, 16 bytes | generation i32 | rebalancing u8 | protocol type | protocol | leader
//	        | count u32 | members
//	member  member id | instance id | client id | host | session_timeout_ms u32 | rebalance_timeout_ms u32
//	        | assignment | count u32 | protocols, each a name and its metadata
const membersRowVersion = 1

var errMalformedMembers = errors.New("the row is malformed")

func appendText[T string | []byte](dst []byte, text T) []byte {
	return append(be.AppendUint32(dst, uint32(len(text))), text...)
}

func encodeMembers(cluster [16]byte, s *membership.Snapshot) []byte {
	b := append(be.AppendUint32(append([]byte{membersRowVersion}, cluster[:]...), uint32(s.Generation)), 0)
	if s.Rebalancing {
		b[len(b)-1] = 1
	}
	b = appendText(appendText(appendText(b, s.ProtocolType), s.Protocol), s.LeaderMemberID)
	b = be.AppendUint32(b, uint32(len(s.Members)))
	for i := range s.Members {
		m := &s.Members[i]
		for _, text := range []string{m.MemberID, m.InstanceID, m.ClientID, m.Host} {
			b = appendText(b, text)
		}
		b = be.AppendUint32(b, uint32(m.SessionTimeout.Milliseconds()))
		b = be.AppendUint32(b, uint32(m.RebalanceTimeout.Milliseconds()))
		b = be.AppendUint32(appendText(b, m.Assignment), uint32(len(m.Protocols)))
		for _, p := range m.Protocols {
			b = appendText(appendText(b, p.Name), p.Metadata)
		}
	}
	return b
}

// decodeMembers is the reverse of encodeMembers. The snapshot aliases value.
func decodeMembers(value []byte) (cluster [16]byte, s membership.Snapshot, err error) {
	r := newRowReader(value)
	version := r.U8()
	copy(cluster[:], r.Take(len(cluster)))
	s.Generation = int32(r.U32())
	rebalancing := r.U8()
	s.Rebalancing, s.ProtocolType, s.Protocol, s.LeaderMemberID = rebalancing == 1, r.text(), r.text(), r.text()
	for n := r.listLength(membership.MaxMembers); n > 0 && !r.Bad; n-- {
		s.Members = append(s.Members, r.member(s.ProtocolType))
	}
	if r.Bad || len(r.Rest) > 0 || version != membersRowVersion || rebalancing > 1 {
		return cluster, membership.Snapshot{}, errMalformedMembers
	}
	return cluster, s, nil
}

// rowReader decodes the fields of a row.
type rowReader struct{ bytereader.Reader }

func newRowReader(b []byte) rowReader { return rowReader{bytereader.Reader{Rest: b}} }

func (r *rowReader) member(protocolType string) (m membership.StoredMember) {
	m.MemberID, m.InstanceID, m.ClientID, m.Host = r.text(), r.text(), r.text(), r.text()
	m.SessionTimeout = time.Duration(r.U32()) * time.Millisecond
	m.RebalanceTimeout = time.Duration(r.U32()) * time.Millisecond
	m.ProtocolType, m.Assignment = protocolType, r.bytes()
	for n := r.listLength(membership.MaxProtocols); n > 0; n-- {
		m.Protocols = append(m.Protocols, membership.Protocol{Name: r.text(), Metadata: r.bytes()})
	}
	if protocolType == consumerProtocolType {
		m.Topics = decodeSubscription(m.Protocols)
	}
	return m
}

// bytes reads a length and that many bytes. An empty field is nil.
func (r *rowReader) bytes() []byte {
	if n := r.U32(); n > 0 {
		return r.Take(int(n))
	}
	return nil
}

func (r *rowReader) text() string { return string(r.bytes()) }

// listLength reads the length of a list. It marks the row as malformed if the length is 0 or exceeds the parameter
// most.
func (r *rowReader) listLength(most uint32) uint32 {
	n := r.U32()
	r.Bad = r.Bad || n == 0 || n > most
	if r.Bad {
		return 0
	}
	return n
}

package groups

import (
	"errors"
	"time"

	"github.com/mortarmq/mortarmq/net/kafka/internal/membership"
)

// The members' table has one row per group, whose key is the group's name. Integers are big-endian, and a text is a u32
// length and that many bytes.
//
//	value   version u8 | cluster id, 16 bytes | generation i32 | rebalancing u8 | protocol type | protocol | leader
//	        | count u32 | members
//	member  member id | instance id | client id | host | session_timeout_ms u32 | rebalance_timeout_ms u32
//	        | assignment | count u32 | protocols, each a name and its metadata
const rosterVersion = 1

var errMalformedRoster = errors.New("the row is malformed")

func appendText[T string | []byte](dst []byte, text T) []byte {
	return append(be.AppendUint32(dst, uint32(len(text))), text...)
}

func encodeRoster(cluster [16]byte, s *membership.Snapshot) []byte {
	b := append(be.AppendUint32(append([]byte{rosterVersion}, cluster[:]...), uint32(s.Generation)), 0)
	if s.Rebalancing {
		b[len(b)-1] = 1
	}
	b = appendText(appendText(appendText(b, s.ProtocolType), s.Protocol), s.Leader)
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

// decodeRoster is the reverse of encodeRoster. The snapshot aliases value.
func decodeRoster(value []byte) (cluster [16]byte, s membership.Snapshot, err error) {
	r := rosterReader{rest: value}
	version := r.u8()
	copy(cluster[:], r.take(uint32(len(cluster))))
	s.Generation = int32(r.u32())
	rebalancing := r.u8()
	s.Rebalancing, s.ProtocolType, s.Protocol, s.Leader = rebalancing == 1, r.text(), r.text(), r.text()
	for n := r.count(membership.MaxMembers); n > 0 && !r.bad; n-- {
		s.Members = append(s.Members, r.member(s.ProtocolType))
	}
	if r.bad || len(r.rest) > 0 || version != rosterVersion || rebalancing > 1 {
		return cluster, membership.Snapshot{}, errMalformedRoster
	}
	return cluster, s, nil
}

// rosterReader takes fields off rest. After a failure, which sets bad, all fields are empty.
type rosterReader struct {
	rest []byte
	bad  bool
}

func (r *rosterReader) member(protocolType string) (m membership.StoredMember) {
	m.MemberID, m.InstanceID, m.ClientID, m.Host = r.text(), r.text(), r.text(), r.text()
	m.SessionTimeout = time.Duration(r.u32()) * time.Millisecond
	m.RebalanceTimeout = time.Duration(r.u32()) * time.Millisecond
	m.ProtocolType, m.Assignment = protocolType, r.take(r.u32())
	for n := r.count(membership.MaxProtocols); n > 0; n-- {
		m.Protocols = append(m.Protocols, membership.Protocol{Name: r.text(), Metadata: r.take(r.u32())})
	}
	if protocolType == consumerProtocol {
		m.Topics = subscription(m.Protocols)
	}
	return m
}

func (r *rosterReader) take(n uint32) (b []byte) {
	r.bad = r.bad || uint64(n) > uint64(len(r.rest))
	if !r.bad && n > 0 {
		b, r.rest = r.rest[:n:n], r.rest[n:]
	}
	return b
}

func (r *rosterReader) u8() uint8 {
	if b := r.take(1); b != nil {
		return b[0]
	}
	return 0
}

func (r *rosterReader) u32() uint32 {
	if b := r.take(4); b != nil {
		return be.Uint32(b)
	}
	return 0
}

func (r *rosterReader) text() string { return string(r.take(r.u32())) }

// count reads a number from 1 to most.
func (r *rosterReader) count(most uint32) uint32 {
	n := r.u32()
	r.bad = r.bad || n == 0 || n > most
	if r.bad {
		return 0
	}
	return n
}

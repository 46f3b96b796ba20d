package peerwire

import (
	"encoding/binary"
	"fmt"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
)

// Status is the body of STATUS: a node's report on itself, for health checks. Replication and elections do not use it.
type Status struct {
	// Healthy is the result of the sender's own health check.
	Healthy bool
	// Connected lists the peers to which all of the sender's connections (lanes) are established. It has at most 255
	// entries.
	Connected []replica.NodeID
}

// AppendStatus appends the encoding of s to b.
func AppendStatus(b []byte, s *Status) []byte {
	b = append(appendBool(b, s.Healthy), uint8(len(s.Connected)))
	for _, id := range s.Connected {
		b = binary.BigEndian.AppendUint16(b, uint16(id))
	}
	return b
}

// DecodeStatus decodes the body of a STATUS frame. The result does not refer to b.
func DecodeStatus(b []byte) (*Status, error) {
	r := newBodyReader(b)
	s := &Status{Healthy: r.readBool()}
	for range r.U8() {
		s.Connected = append(s.Connected, replica.NodeID(r.U16()))
	}
	if r.Bad || len(r.Rest) > 0 {
		return nil, fmt.Errorf("%w: %v", ErrBody, KindStatus)
	}
	return s, nil
}

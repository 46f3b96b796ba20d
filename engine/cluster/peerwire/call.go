package peerwire

import (
	"encoding/binary"
	"fmt"
)

const callHeaderLen = 8 + 1

// MaxCallBytes is the largest message of a CALL or REPLY.
const MaxCallBytes = MaxBody - callHeaderLen

// Call is the header of a CALL or REPLY frame's body. The opaque message follows it.
type Call struct {
	// ID is chosen by the caller, and repeated in the reply.
	ID uint64
	// Declined, in a reply, says that the call had no effect and there is no message.
	Declined bool
}

// AppendCall appends the encoding of c to b. The message follows it.
func AppendCall(b []byte, c Call) []byte {
	return appendBool(binary.BigEndian.AppendUint64(b, c.ID), c.Declined)
}

// DecodeCall decodes the body of a CALL or REPLY. The message refers to b.
func DecodeCall(k Kind, b []byte) (c Call, message []byte, err error) {
	r := newBodyReader(b)
	c = Call{ID: r.U64(), Declined: r.readBool()}
	if r.Bad || (c.Declined && (k == KindCall || len(r.Rest) > 0)) {
		return Call{}, nil, fmt.Errorf("%w: %v", ErrBody, k)
	}
	return c, r.Rest, nil
}

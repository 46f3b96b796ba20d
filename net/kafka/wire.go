package kafka

import (
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kmsg"
)

var be = binary.BigEndian

const (
	sizeLen = 4
	// minRequestLen covers the API key, the version and the correlation id.
	minRequestLen = 2 + 2 + 4
)

// cursor reads Kafka's primitive types, for the two things that kmsg does not decode here: request headers and Produce. After a read past the
// end, bad is set and everything reads as zero.
type cursor struct {
	rest []byte
	// flexible selects the compact encodings and tagged fields of newer versions.
	flexible bool
	bad      bool
}

func (c *cursor) take(n int64) []byte {
	if n < 0 || n > int64(len(c.rest)) {
		c.rest, c.bad = nil, true
		return nil
	}
	b := c.rest[:n:n]
	c.rest = c.rest[n:]
	return b
}

func (c *cursor) int16() int16 {
	if b := c.take(2); b != nil {
		return int16(be.Uint16(b))
	}
	return 0
}

func (c *cursor) int32() int32 {
	if b := c.take(4); b != nil {
		return int32(be.Uint32(b))
	}
	return 0
}

func (c *cursor) uvarint() int64 {
	v, n := binary.Uvarint(c.rest)
	if n <= 0 || v>>32 != 0 {
		c.take(-1)
		return 0
	}
	c.rest = c.rest[n:]
	return int64(v)
}

// length reads the length of an array or of bytes; -1 means null.
func (c *cursor) length() int64 {
	if c.flexible {
		return c.uvarint() - 1
	}
	return int64(c.int32())
}

func (c *cursor) nullable(n int64) []byte {
	if n == -1 {
		return nil
	}
	return c.take(n)
}

func (c *cursor) bytes() []byte { return c.nullable(c.length()) }

func (c *cursor) string() []byte {
	if c.flexible {
		return c.bytes()
	}
	return c.nullable(int64(c.int16()))
}

func (c *cursor) skipTags() { c.findTag(-1) }

// findTag reads a structure's tagged fields, and returns the value of one of them.
func (c *cursor) findTag(wanted int64) (value []byte, found bool) {
	if !c.flexible {
		return nil, false
	}
	for n := c.uvarint(); n > 0 && !c.bad; n-- {
		if tag, field := c.uvarint(), c.take(c.uvarint()); tag == wanted {
			value, found = field, true
		}
	}
	return value, found
}

// header is the header of a request.
type header struct {
	key, version int16
	correlation  int32
}

func appendResponse(dst []byte, h header, resp kmsg.Response) []byte {
	start := len(dst)
	dst = be.AppendUint32(be.AppendUint32(dst, 0), uint32(h.correlation))
	// A client has to read the response to ApiVersions before it knows what the broker supports.
	if resp.SetVersion(h.version); resp.IsFlexible() && kmsg.Key(h.key) != kmsg.ApiVersions {
		dst = append(dst, 0) // no tagged fields
	}
	dst = resp.AppendTo(dst)
	be.PutUint32(dst[start:], uint32(len(dst)-start-sizeLen))
	return dst
}

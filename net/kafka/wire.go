package kafka

import (
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kmsg"
)

var be = binary.BigEndian

const (
	sizePrefixLen = 4
	// minRequestLen covers the API key, the version and the correlation id.
	minRequestLen = 2 + 2 + 4
)

// wireReader decodes Kafka's primitive types where kmsg is not used, as in request headers and Produce. After a read
// past the end, malformed is set and everything reads as zero.
type wireReader struct {
	rest []byte
	// flexible selects the compact encodings and tagged fields of newer versions.
	flexible  bool
	malformed bool
}

func (c *wireReader) take(n int64) []byte {
	if n < 0 || n > int64(len(c.rest)) {
		c.rest, c.malformed = nil, true
		return nil
	}
	b := c.rest[:n:n]
	c.rest = c.rest[n:]
	return b
}

func (c *wireReader) int16() int16 {
	if b := c.take(2); b != nil {
		return int16(be.Uint16(b))
	}
	return 0
}

func (c *wireReader) int32() int32 {
	if b := c.take(4); b != nil {
		return int32(be.Uint32(b))
	}
	return 0
}

func (c *wireReader) uvarint() int64 {
	v, n := binary.Uvarint(c.rest)
	if n <= 0 || v>>32 != 0 {
		c.take(-1)
		return 0
	}
	c.rest = c.rest[n:]
	return int64(v)
}

// length reads the length of an array or of bytes; -1 means null.
func (c *wireReader) length() int64 {
	if c.flexible {
		return c.uvarint() - 1
	}
	return int64(c.int32())
}

func (c *wireReader) takeNullable(n int64) []byte {
	if n == -1 {
		return nil
	}
	return c.take(n)
}

func (c *wireReader) bytes() []byte { return c.takeNullable(c.length()) }

func (c *wireReader) string() []byte {
	if c.flexible {
		return c.bytes()
	}
	return c.takeNullable(int64(c.int16()))
}

func (c *wireReader) skipTags() { c.findTag(-1) }

// findTag reads a structure's tagged fields, and returns the value of one of them.
func (c *wireReader) findTag(wanted int64) (value []byte, found bool) {
	if !c.flexible {
		return nil, false
	}
	for n := c.uvarint(); n > 0 && !c.malformed; n-- {
		if tag, field := c.uvarint(), c.take(c.uvarint()); tag == wanted {
			value, found = field, true
		}
	}
	return value, found
}

// requestHeader is the header of a request.
type requestHeader struct {
	key, version  int16
	correlationID int32
}

func appendResponse(dst []byte, h requestHeader, resp kmsg.Response) []byte {
	start := len(dst)
	dst = be.AppendUint32(be.AppendUint32(dst, 0), uint32(h.correlationID))
	// The ApiVersions response never has a flexible header, because a client has to read it before it knows which
	// versions the broker supports.
	resp.SetVersion(h.version)
	if resp.IsFlexible() && kmsg.Key(h.key) != kmsg.ApiVersions {
		dst = append(dst, 0) // no tagged fields
	}
	dst = resp.AppendTo(dst)
	be.PutUint32(dst[start:], uint32(len(dst)-start-sizePrefixLen))
	return dst
}

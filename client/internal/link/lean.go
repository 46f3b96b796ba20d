package link

import "github.com/mortarmq/mortarmq/protocol"

// leanBufferSize is the size of the buffers that a connection keeps with Config.Lean. A larger frame gets a buffer of
// its own, which is dropped afterward.
const leanBufferSize = 4 << 10

// NextLen waits for the header of the next frame and returns the frame's length, without making space for it. It
// returns 0 for a malformed header, which Next reports.
func (c *Conn) NextLen() (int, error) {
	for c.end-c.start < protocol.HeaderSize {
		if err := c.fillBuffer(); err != nil {
			return 0, err
		}
	}
	if total, ok, err := protocol.FrameLen(c.buf[c.start:c.end]); ok && err == nil {
		return total, nil
	}
	return 0, nil
}

// resizeBuffer moves the unread bytes to a new buffer.
func (c *Conn) resizeBuffer(size int) {
	buf := make([]byte, size)
	c.end = copy(buf, c.buf[c.start:c.end])
	c.buf, c.start = buf, 0
}

func (o *Outbox) lean() bool { return o.leanBuffers.Load() }

func (o *Outbox) chunkSize() int {
	if o.lean() {
		return leanBufferSize
	}
	return ChunkSize
}

// dropLargeChunk keeps an idle lean session from holding its last large frame.
func (o *Outbox) dropLargeChunk() {
	if o.lean() && o.cur != nil && cap(o.cur.Buf) > leanBufferSize {
		o.cur = nil
	}
}

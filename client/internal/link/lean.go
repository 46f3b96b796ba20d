package link

import "github.com/mortarmq/mortarmq/protocol"

// smallBufferSize is the size of the buffers that a connection keeps with Config.UseSmallBuffers. A larger frame gets a
// buffer of its own, which is given up afterward.
const smallBufferSize = 4 << 10

// NextFrameLen waits for the header of the next frame and returns the frame's length, without allocating a buffer for
// the frame. It returns 0 for a malformed header; the following call of NextFrame reports the error.
func (c *Conn) NextFrameLen() (int, error) {
	for c.unreadEnd-c.unreadStart < protocol.HeaderSize {
		if err := c.fillBuffer(); err != nil {
			return 0, err
		}
	}
	if total, ok, err := protocol.FrameLen(c.buf[c.unreadStart:c.unreadEnd]); ok && err == nil {
		return total, nil
	}
	return 0, nil
}

// resizeBuffer moves the unread bytes to another buffer.
func (c *Conn) resizeBuffer(size int) {
	buf := GetBuffer(size)
	c.unreadEnd = copy(buf, c.buf[c.unreadStart:c.unreadEnd])
	if c.smallBuffers {
		PutBuffer(c.buf)
	}
	c.buf, c.unreadStart = buf, 0
}

func (o *Outbox) usesSmallBuffers() bool { return o.smallBuffers.Load() }

func (o *Outbox) chunkSize() int {
	if o.usesSmallBuffers() {
		return smallBufferSize
	}
	return ChunkSize
}

// dropLargeChunk drops the current chunk if it is large and Config.UseSmallBuffers is set, so that an idle session does
// not keep the memory of its last large frame.
func (o *Outbox) dropLargeChunk() {
	if o.usesSmallBuffers() && o.current != nil && cap(o.current.Buf) > smallBufferSize {
		o.current = nil
	}
}

package delivery

import "github.com/mortarmq/mortarmq/ring"

// minPreparedBufferBytes is the smallest checkpoint size for which the next buffer is allocated in advance.
const minPreparedBufferBytes = 1 << 20

// checkpointBuffer provides the memory for the next cursor checkpoint. Nothing is delivered while the loop encodes a
// checkpoint, and faulting in fresh memory can take longer than the encoding itself. A background goroutine therefore
// allocates the memory and touches its pages beforehand.
type checkpointBuffer struct{ preparedBuffer chan []byte }

func newCheckpointMemory(lastBytes int) []byte { return make([]byte, lastBytes+lastBytes/8) }

// prepare starts to allocate the next checkpoint's buffer in the background. lastBytes is the encoded size of the
// previous checkpoint. Further calls do nothing until take is called.
func (c *checkpointBuffer) prepare(lastBytes int) {
	if c.preparedBuffer != nil || lastBytes < minPreparedBufferBytes {
		return
	}
	prepared := make(chan []byte, 1)
	c.preparedBuffer = prepared
	go func() {
		b := newCheckpointMemory(lastBytes)
		for i := 0; i < len(b); i += ring.BlockSize {
			b[i] = 1
		}
		prepared <- b
	}()
}

// take returns an empty buffer, which the caller then owns. If the prepared buffer is not ready, take allocates another
// instead of waiting.
func (c *checkpointBuffer) take(lastBytes int) []byte {
	prepared := c.preparedBuffer
	c.preparedBuffer = nil
	select {
	case b := <-prepared:
		return b[:0]
	default:
		return newCheckpointMemory(lastBytes)[:0]
	}
}

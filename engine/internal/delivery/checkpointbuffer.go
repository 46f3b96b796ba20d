package delivery

import "github.com/mortarmq/mortarmq/ring"

// minPreparedBufferBytes is the size of a checkpoint from which its memory is prepared in advance.
const minPreparedBufferBytes = 1 << 20

// checkpointBuffer provides the memory of the next cursor checkpoint. Nothing is delivered while the loop encodes one,
// and faulting in fresh memory can take longer than the encoding, so another goroutine does that beforehand.
type checkpointBuffer struct{ prepared chan []byte }

func newCheckpointMemory(lastBytes int) []byte { return make([]byte, lastBytes+lastBytes/8) }

// prepare starts on the memory for the successor of a checkpoint of lastBytes. It is cheap to repeat.
func (c *checkpointBuffer) prepare(lastBytes int) {
	if c.prepared != nil || lastBytes < minPreparedBufferBytes {
		return
	}
	prepared := make(chan []byte, 1)
	c.prepared = prepared
	go func() {
		b := newCheckpointMemory(lastBytes)
		for i := 0; i < len(b); i += ring.BlockSize {
			b[i] = 1
		}
		prepared <- b
	}()
}

// take hands over an empty buffer. It does not wait for one that is being prepared.
func (c *checkpointBuffer) take(lastBytes int) []byte {
	prepared := c.prepared
	c.prepared = nil
	select {
	case b := <-prepared:
		return b[:0]
	default:
		return newCheckpointMemory(lastBytes)[:0]
	}
}

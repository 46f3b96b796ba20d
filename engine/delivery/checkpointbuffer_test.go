package delivery

import "testing"

func TestCheckpointBuffer_HandsOverPreparedMemoryOnce(t *testing.T) {
	const size = minPreparedBufferBytes
	var c checkpointBuffer
	c.prepare(size - 1)
	if c.preparedBuffer != nil {
		t.Fatal("memory is prepared for a small checkpoint")
	}
	c.prepare(size)
	prepared := <-c.preparedBuffer
	c.preparedBuffer <- prepared
	c.prepare(size)
	for _, want := range []bool{true, false} {
		b := c.take(size)
		if got := &b[:1][0] == &prepared[0]; got != want || len(b) != 0 || cap(b) < size {
			t.Errorf("%d of %d bytes are in use; prepared: %t, want %t", len(b), cap(b), got, want)
		}
	}
}

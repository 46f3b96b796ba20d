package link

import (
	"sync"
	"testing"
)

func TestPoolFor_EachPoolHasOneSizeThatWastesLittle(t *testing.T) {
	sizes := map[*sync.Pool]int{}
	for n := smallBufferSize + 1; n < 1<<maxPooledBits; n += 127 {
		pool, size := poolFor(n)
		if size < n || size > n+n/8 {
			t.Fatalf("%d bytes get a buffer of %d", n, size)
		}
		if known, ok := sizes[pool]; ok && known != size {
			t.Fatalf("one pool has buffers of %d and of %d bytes", known, size)
		}
		sizes[pool] = size
	}
}

func TestPutBuffer_KeepsNoBufferThatIsTooSmallForItsPool(t *testing.T) {
	const size = 64 << 10
	PutBuffer(make([]byte, size-1))
	if b := GetBuffer(size); len(b) != size {
		t.Errorf("got %d bytes, want %d", len(b), size)
	}
}

package kafka

import (
	"math/bits"
	"sync"
	"unsafe"
)

const (
	// maxPooledFrameBytes is the size of the largest buffer for a Produce request that is reused.
	maxPooledFrameBytes = 32 << 20
	// hugeFrameStep divides every capacity between hugeRequestBytes and maxPooledFrameBytes.
	hugeFrameStep = hugeRequestBytes / 4
)

// hugeFramePools[i] holds buffers with a capacity of i*hugeFrameStep.
var hugeFramePools [maxPooledFrameBytes/hugeFrameStep + 1]sync.Pool

// frameCapacity returns the memory of the buffer for a Produce request of n bytes. A slow upload holds all of it for
// long, so a huge request is rounded up by at most a quarter.
func frameCapacity(n int) int {
	switch {
	case n <= hugeRequestBytes:
		return bufferCapacity(n)
	case n > maxPooledFrameBytes:
		return n
	}
	step := 1 << (bits.Len(uint(n-1)) - 3)
	return (n + step - 1) / step * step
}

// getFrame returns a buffer for a Produce request, with a length of n. The caller returns it with putFrame.
func getFrame(n int) (b *[]byte) {
	switch {
	case n <= hugeRequestBytes:
		b = getBuffer(n)
	case n <= maxPooledFrameBytes:
		b, _ = hugeFramePools[frameCapacity(n)/hugeFrameStep].Get().(*[]byte)
	}
	if b == nil {
		return new(make([]byte, n, frameCapacity(n)))
	}
	*b = (*b)[:n]
	return b
}

func putFrame(b *[]byte) {
	switch n := len(*b); {
	case n <= hugeRequestBytes:
		putBuffer(b)
	case n <= maxPooledFrameBytes:
		hugeFramePools[cap(*b)/hugeFrameStep].Put(b)
	}
}

// chargeBatches counts the state of a decoded request's batches, which can exceed the request's size if they are small.
// That memory is in use already, so it is the next requests that wait.
func (r *pendingProduce) chargeBatches() {
	if n := cap(r.batches) * int(unsafe.Sizeof(producedBatch{})); n > unchargedBytes {
		r.batchMemory.account = r.reservedMemory.account
		r.batchMemory.settle(n)
	}
}

// releaseBatches frees the state of a finished request's batches. The caller holds the pipeline's writeMu.
func (r *pendingProduce) releaseBatches() {
	r.batchMemory.release()
	producedBatchLists.put(r.batches)
	r.batches = nil
}

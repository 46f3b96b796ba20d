package sockmem

import (
	"sync/atomic"
	"time"
)

const (
	// minReceiveBytes is Linux's default for a new socket. Less would not hold two segments on loopback.
	minReceiveBytes = 128 << 10
	// checksPerBuffer is how often a buffer is adjusted while as many bytes are read as it holds.
	checksPerBuffer = 8

	// A client is distant from this round trip on. Its throughput is then proportional to its buffer.
	distantRoundTrip = time.Millisecond
	// A managed buffer doubles if its size is read within growthRoundTrips, plus growthSlack for scheduling delays.
	growthRoundTrips = 8
	growthSlack      = 10 * time.Millisecond

	// receiveIdleTime is long because an idle client still has its window. Its next burst may then lose packets.
	receiveIdleTime = 30 * time.Second
)

// receiveBuffer is the size of a socket's receive buffer. The kernel tunes it until the allowance is scarce. From then
// on it is managed here, because the kernel never regrows a buffer to a size that it has had.
type receiveBuffer struct {
	limiter *Limiter
	// readBytes counts all reads. The next adjustment is due when it reaches nextCheck.
	readBytes, nextCheck atomic.Int64
	managed              atomic.Bool

	// Socket.mu guards the rest.
	size int64
	// A round lasts until as many bytes have been read as the buffer holds. By then the client has used up any window
	// that it had at the start.
	roundStartBytes int64
	roundStartedAt  time.Time
	// shrinkTo is the size after this round, or 0. The window is already clamped to it.
	shrinkTo int64
}

func (b *receiveBuffer) isScarce() bool {
	return b.limiter.receiveLent.Load() > b.limiter.allowances.Load().Receive/2
}

// count records a read, and reports whether adjust is due.
func (b *receiveBuffer) count(n int64) bool {
	return b.readBytes.Add(n) >= b.nextCheck.Load() || (!b.managed.Load() && b.isScarce())
}

func (b *receiveBuffer) adjust(fd Descriptor, now time.Time) {
	read := b.readBytes.Load()
	roundEnded := read-b.roundStartBytes >= b.size
	previousSize := b.size
	if !b.managed.Load() {
		b.followKernel(fd)
	} else if roundEnded {
		b.finishRound(fd, now.Sub(b.roundStartedAt))
	}
	if roundEnded || b.size != previousSize {
		b.roundStartBytes, b.roundStartedAt = read, now
	}
	b.nextCheck.Store(read + b.size/checksPerBuffer)
}

// followKernel records the size that the kernel has chosen, and takes over if the allowance is then scarce.
func (b *receiveBuffer) followKernel(fd Descriptor) {
	previousSize := b.size
	b.recordSize(fd.receiveSize())
	if b.isScarce() {
		// The latest growth can still be undone, because the window opens gradually.
		b.resize(fd, min(b.size, max(previousSize, b.offer(fd.roundTrip()))))
	}
}

func (b *receiveBuffer) finishRound(fd Descriptor, elapsed time.Duration) {
	if b.shrinkTo > 0 {
		b.resize(fd, b.shrinkTo)
		return
	}
	roundTrip := fd.roundTrip()
	offer := b.offer(roundTrip)
	switch {
	case offer <= b.size/3*2:
		// The kernel would drop what is already on its way to a smaller buffer, so the window closes first.
		b.shrinkTo = offer
		fd.clampWindow(offer / 2)
	case offer >= b.size/2*3 && elapsed < growthRoundTrips*roundTrip+growthSlack:
		b.resize(fd, min(offer, 2*b.size))
	}
}

// offer returns the largest size that the buffer should have. Anyone may use the first half of the allowance. Beyond
// that, a distant client gets half of what the others leave. A near one gets a sixteenth, and none of the last quarter.
func (b *receiveBuffer) offer(roundTrip time.Duration) int64 {
	total := b.limiter.allowances.Load().Receive
	others := b.limiter.receiveLent.Load() - (b.size - minReceiveBytes)
	share := (total/4*3 - others) / 16
	if roundTrip >= distantRoundTrip {
		share = (total - others) / 2
	}
	return minReceiveBytes + max(total/2-others, share, 0)
}

// shrinkIfIdle gives up the memory of an empty buffer that is hardly used, if others may need it.
func (b *receiveBuffer) shrinkIfIdle(fd Descriptor, now time.Time) {
	if b.size > minReceiveBytes && now.Sub(b.roundStartedAt) >= receiveIdleTime && b.isScarce() {
		b.resize(fd, minReceiveBytes)
		b.nextCheck.Store(0)
	}
}

func (b *receiveBuffer) resize(fd Descriptor, size int64) {
	fd.fixReceiveSize(size)
	b.managed.Store(true)
	b.shrinkTo = 0
	b.recordSize(fd.receiveSize())
}

func (b *receiveBuffer) recordSize(size int64) {
	size = max(size, minReceiveBytes)
	if size != b.size {
		b.limiter.receiveLent.Add(size - b.size)
		b.size = size
	}
}

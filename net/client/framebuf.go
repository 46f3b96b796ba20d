package client

import (
	"sync"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/protocol"
)

// frameClasses are the capacities of the buffers that incomplete frames are assembled in. The third holds any CONNECT, the
// last any frame. A buffer moves up a class only when it is full, so its capacity is about four times what has really
// arrived at most (or the smallest class): a declared length alone allocates nothing.
var frameClasses = [...]int{4 << 10, 16 << 10, maxConnectFrame, 256 << 10, 1 << 20, 4 << 20, protocol.MaxFrameSize}

// framePool hands out frame buffers. Who has shown no token has a small budget apart: it can't be used up for the others.
type framePool struct {
	partial  budget // incomplete frames of authenticated connections
	stranger budget // and of those before CONNECT
	owned    budget // large frames in the engine's hands
	classes  [len(frameClasses)]sync.Pool
}

// budget counts memory that is in use, in bytes of capacity.
type budget struct {
	limit int64
	used  atomic.Int64
}

// take reports whether there was room for size more bytes, which then count.
func (b *budget) take(size int64) bool {
	if b.used.Add(size) > b.limit {
		b.used.Add(-size)
		return false
	}
	return true
}

// frameBuf holds the first bytes of a frame, from its length field on.
type frameBuf struct {
	b      []byte // len = what has arrived
	class  int
	pool   *framePool
	budget *budget // that it counts under
}

// get returns an empty buffer with room for at least n bytes, n <= protocol.MaxFrameSize, or nil if the budget is used up.
func (p *framePool) get(from *budget, n int) *frameBuf {
	class := 0
	for frameClasses[class] < n {
		class++
	}
	if !from.take(int64(frameClasses[class])) {
		return nil
	}
	f, _ := p.classes[class].Get().(*frameBuf)
	if f == nil {
		f = &frameBuf{b: make([]byte, 0, frameClasses[class]), class: class, pool: p}
	}
	f.budget = from
	return f
}

// own moves f from the budget of incomplete frames to that of frames the engine holds. False: the latter is used up.
func (f *frameBuf) own() bool {
	size := int64(cap(f.b))
	if !f.pool.owned.take(size) {
		return false
	}
	f.budget.used.Add(-size)
	f.budget = &f.pool.owned
	return true
}

// Release gives the buffer back; it must not be used afterwards. It implements coord.Releaser.
func (f *frameBuf) Release() {
	f.budget.used.Add(-int64(cap(f.b)))
	f.b = f.b[:0]
	f.pool.classes[f.class].Put(f)
}

// partial is a frame of which a part has arrived. The first bytes, up to the op, lie in head: a buffer is taken only
// for a frame whose length and op are known and allowed.
type partial struct {
	head  [protocol.HeaderSize]byte
	n     int // bytes in head, while buf is nil
	total int // size of the whole frame, once buf is there
	buf   *frameBuf
}

func (p *partial) active() bool { return p.n > 0 || p.buf != nil }

// room makes sure that buf can take more, of which arriving bytes are at hand, and returns how many of them to take.
// It returns 0 if the budget is used up.
func (p *partial) room(pool *framePool, from *budget, arriving int) int {
	have := p.n
	if p.buf != nil {
		have = len(p.buf.b)
	}
	take := min(arriving, p.total-have)
	if p.buf != nil && cap(p.buf.b)-have >= take {
		return take
	}
	next := pool.get(from, have+take)
	if next == nil {
		return 0
	}
	if p.buf != nil {
		next.b = append(next.b, p.buf.b...)
		p.buf.Release()
	} else {
		next.b = append(next.b, p.head[:p.n]...)
		p.n = 0
	}
	p.buf = next
	return take
}

// drop forgets the frame.
func (p *partial) drop() {
	if p.buf != nil {
		p.buf.Release()
	}
	*p = partial{}
}

// spare returns the free part of the frame's buffer, up to the end of the frame.
func (p *partial) spare() []byte {
	if p.buf == nil {
		return nil
	}
	return p.buf.b[len(p.buf.b):min(cap(p.buf.b), p.total)]
}

package ring

import (
	"sync/atomic"
	"testing"
)

func TestPool_ALoweredTargetFreesUnusedSlabsAndRefusesNone(t *testing.T) {
	var target atomic.Int64
	p := NewPool(256 << 20)
	defer p.Retire()
	p.SetTarget(&target)
	p.Get(16 << 20).Release()
	p.Get(4 << 20).Release()
	if p.Mapped() != 20<<20 {
		t.Errorf("without a target, %d bytes are kept", p.Mapped())
	}
	target.Store(1 << 20)
	defer p.Get(8 << 20).Release()
	if p.Mapped() != 8<<20 {
		t.Errorf("%d bytes are mapped for one slab of 8 MiB", p.Mapped())
	}
}

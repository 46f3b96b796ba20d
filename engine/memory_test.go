package engine

import (
	"fmt"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

func TestEngine_PublishesUseMemoryThatIsAlreadyFaultedIn(t *testing.T) {
	opts := SmallOptions(t.TempDir())
	opts.MemoryBytes, opts.TailBytes = 384<<20, 128<<20
	e := MustOpen(t, opts)
	defer MustClose(t, e)
	pool := e.BufferPool(0)
	if pool.Mapped() < PoolSpareBytes {
		t.Fatalf("%d bytes mapped after Open, want a reserve of %d", pool.Mapped(), PoolSpareBytes)
	}
	await.Until(t, "the pool has its initial memory", func() error {
		if n := pool.Mapped(); n < MaxPrefaultedPoolBytes-MinPoolSpareBytes {
			return fmt.Errorf("%d bytes are mapped", n)
		}
		return nil
	})
	before := pool.Misses()
	p := NewPeer(t, e)
	topic := p.Declare("orders", 1).TopicID
	for range 40 {
		req := p.Send(protocol.Pub{TopicID: topic, Value: make([]byte, 500_000)})
		Flush(p.Ingress)
		if _, err := p.Result(req); err != nil {
			t.Fatal(err)
		}
	}
	if n := pool.Misses() - before; n != 0 {
		t.Errorf("%d slabs were mapped on demand", n)
	}
	if n := pool.Mapped(); n > MaxPrefaultedPoolBytes+MinPoolSpareBytes {
		t.Errorf("%d bytes mapped, want about %d", n, MaxPrefaultedPoolBytes)
	}
}

func TestEngine_SteppedPoolHasNoReserve(t *testing.T) {
	t.Parallel()
	opts := DefaultOptions("")
	opts.Stepped = true
	if n := opts.NewPool(1).Mapped(); n != 0 {
		t.Errorf("%d bytes mapped", n)
	}
}

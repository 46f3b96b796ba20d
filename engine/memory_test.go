package engine_test

import (
	"fmt"
	"testing"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

func TestEngine_PublishesUseMemoryThatIsAlreadyFaultedIn(t *testing.T) {
	opts := enginetest.SmallOptions(t.TempDir())
	opts.MemoryBytes, opts.TailBytes = 384<<20, 128<<20
	e := enginetest.MustOpen(t, opts)
	defer enginetest.MustClose(t, e)
	pool := e.BufferPool(0)
	if pool.Mapped() < engine.PoolSpareBytes {
		t.Fatalf("%d bytes mapped after Open, want a reserve of %d", pool.Mapped(), engine.PoolSpareBytes)
	}
	await.Until(t, "the pool has its initial memory", func() error {
		if n := pool.Mapped(); n < engine.MaxPrefaultedPoolBytes-engine.MinPoolSpareBytes {
			return fmt.Errorf("%d bytes are mapped", n)
		}
		return nil
	})
	before := pool.Misses()
	p := enginetest.NewPeer(t, e)
	topic := p.Declare("orders", 1).TopicID
	for range 40 {
		req := p.Send(protocol.Pub{TopicID: topic, Value: make([]byte, 500_000)})
		enginetest.Flush(p.Ingress)
		if _, err := p.Result(req); err != nil {
			t.Fatal(err)
		}
	}
	if n := pool.Misses() - before; n != 0 {
		t.Errorf("%d slabs were mapped on demand", n)
	}
	if n := pool.Mapped(); n > engine.MaxPrefaultedPoolBytes+engine.MinPoolSpareBytes {
		t.Errorf("%d bytes mapped, want about %d", n, engine.MaxPrefaultedPoolBytes)
	}
}

func TestEngine_SteppedPoolHasNoReserve(t *testing.T) {
	t.Parallel()
	opts := engine.DefaultOptions("")
	opts.Stepped = true
	if n := opts.NewPool(1).Mapped(); n != 0 {
		t.Errorf("%d bytes mapped", n)
	}
}

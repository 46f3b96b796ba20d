package engine

import (
	"fmt"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

func TestEngine_PublishesUseMemoryThatIsAlreadyFaultedIn(t *testing.T) {
	opts := testOptions(t.TempDir())
	opts.MemoryBytes, opts.TailBytes = 384<<20, 128<<20
	e := mustOpen(t, opts)
	defer mustClose(t, e)
	pool := e.shardBufferPools[0]
	if pool.Mapped() < poolSpareBytes {
		t.Fatalf("%d bytes mapped after Open, want a reserve of %d", pool.Mapped(), poolSpareBytes)
	}
	await.Until(t, "the pool has its initial memory", func() error {
		if n := pool.Mapped(); n < maxPrefaultedPoolBytes-minPoolSpareBytes {
			return fmt.Errorf("%d bytes are mapped", n)
		}
		return nil
	})
	before := pool.Misses()
	p := newPeer(t, e)
	topic := p.declare("orders", 1).TopicID
	for range 40 {
		req := p.send(protocol.Pub{TopicID: topic, Value: make([]byte, 500_000)})
		flush(p.in)
		if _, err := p.result(req); err != nil {
			t.Fatal(err)
		}
	}
	if n := pool.Misses() - before; n != 0 {
		t.Errorf("%d slabs were mapped on demand", n)
	}
	if n := pool.Mapped(); n > maxPrefaultedPoolBytes+minPoolSpareBytes {
		t.Errorf("%d bytes mapped, want about %d", n, maxPrefaultedPoolBytes)
	}
}

func TestEngine_SteppedPoolHasNoReserve(t *testing.T) {
	t.Parallel()
	opts := DefaultOptions("")
	opts.Stepped = true
	if n := opts.newPool(1).Mapped(); n != 0 {
		t.Errorf("%d bytes mapped", n)
	}
}

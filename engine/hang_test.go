package engine_test

import (
	"errors"
	"runtime"
	"testing"

	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/ring"
)

// TestEngine_AFlushThatHangsTakesNoMoreMemory floods a broker whose journal's flush hangs: what has no place is refused
// at once, the rest waits within the bounds there are, and is stored when the disk goes on.
func TestEngine_AFlushThatHangsTakesNoMoreMemory(t *testing.T) {
	o := enginetest.SmallOptions(t.TempDir())
	var f enginetest.Faults
	o.OpenDevice = f.DeviceOpener(t)
	e := enginetest.MustOpen(t, o)
	defer enginetest.MustClose(t, e)
	p := enginetest.NewPeer(t, e)
	topic := p.Declare("t", 1).TopicID

	goOn := make(chan struct{})
	f.Set(func(op *ring.Op) error {
		if op.Kind == ring.WriteSync {
			<-goOn
		}
		return nil
	})
	const size, sent = 1 << 20, 400
	value := make([]byte, size)
	reqs := make([]uint64, sent)
	for i := range reqs {
		reqs[i] = p.Send(protocol.Pub{TopicID: topic, Value: value})
		enginetest.Flush(p.Ingress)
	}
	waiting := 0
	p.Client.Mu.Lock()
	for _, req := range reqs {
		if p.Client.Answers[req] == nil {
			waiting++
		}
	}
	p.Client.Mu.Unlock()
	// The limit covers the shard's queue, the round being written, the round being filled, and requests that were in
	// transit when the bound was reached.
	if most := maxQueuedBytes/size + 16; waiting == 0 || waiting > most {
		t.Errorf("%d of %d publishes of a MiB wait, at most %d may", waiting, sent, most)
	}
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	if used := int64(m.HeapAlloc) + e.BufferPool(0).InUse(); used > 2*maxQueuedBytes+o.MemoryBytes {
		t.Errorf("%d MiB of memory are in use", used>>20)
	}
	close(goOn)
	f.Set(nil)
	stored := 0
	for _, req := range reqs {
		switch _, err := p.Result(req); {
		case err == nil:
			stored++
		case !errors.Is(err, protocol.CodeBackpressure):
			t.Fatalf("a publish got %v", err)
		}
	}
	if stored != waiting {
		t.Errorf("%d publishes have waited, %d were stored", waiting, stored)
	}
}

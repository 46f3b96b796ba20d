package engine

import (
	"math"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// WatchTarget is a reader's position in a partition, with the partition's bounds as that reader last saw them. Watches
// with equal targets end for the same reasons, so one can serve many readers.
type WatchTarget struct {
	Incarnation        uint64
	TopicID, Partition uint16
	// Uncommitted, Follower and From are as in Read.
	Uncommitted, Follower bool
	From                  uint64
	Bounds                ReadBounds
}

// Watch waits until a partition has something to read, or its bounds have changed. It does what a Read with the field
// Watch does, in a third of the memory. The caller must not change it from Ingress.Watch until its Sink is called.
type Watch struct {
	Target WatchTarget
	Sink   WatchSink
}

// WatchOutcome says why a Watch has ended. It is never 0.
type WatchOutcome uint8

const (
	// WatchFired means that the partition has changed.
	WatchFired WatchOutcome = iota + 1
	// WatchExpired means that the wait has ended without a change.
	WatchExpired
	// WatchFailed means that the engine has refused the watch. A Read returns the reason.
	WatchFailed
)

// WatchSink receives the outcome of a Watch, on any goroutine and possibly before Ingress.Watch returns. It must not
// block.
type WatchSink interface{ WatchDone(WatchOutcome) }

// Watch queues w for the partition's delivery loop, where it waits for at most timeout. The engine does not limit the
// number of watches, so the caller must.
func (in *Ingress) Watch(w *Watch, timeout time.Duration) {
	t, accept := &w.Target, protocol.NodeLeading
	if t.Follower {
		accept = protocol.NodeFollowing
	}
	in.router.AddRead(port.Read{Sink: (*watchSinkAdapter)(w), Fetch: protocol.Fetch{
		TopicID: uint32(t.TopicID), Incarnation: t.Incarnation, Partition: t.Partition, Position: t.From,
		WaitMs: uint16(min(timeout.Milliseconds(), math.MaxUint16)), Gaps: true, Accept: accept,
	}})
	in.flushCoordRequestsIfFull()
}

// watchSinkAdapter implements logread.Sink and logread.Watcher without adding methods to Watch.
type watchSinkAdapter Watch

func (w *watchSinkAdapter) Finish(_ uint64, result logread.Result) {
	bounds := ReadBounds{Oldest: result.Oldest, Stable: result.Stable, End: result.End}
	if t := &w.Target; bounds == t.Bounds && result.Next == t.From && result.Last < t.From {
		w.Sink.WatchDone(WatchExpired)
	} else {
		w.Sink.WatchDone(WatchFired)
	}
}

func (w *watchSinkAdapter) Fail(uint64, protocol.ErrorCode, string) { w.Sink.WatchDone(WatchFailed) }

func (*watchSinkAdapter) Send(wal.StreamID, []byte, interface{ Release() }) {
	panic("engine: a watch was sent records")
}

func (*watchSinkAdapter) SendFile(wal.StreamID, *wal.FileRange) {
	panic("engine: a watch was sent a file range")
}

func (w *watchSinkAdapter) ReadsUncommitted() bool { return w.Target.Uncommitted }
func (w *watchSinkAdapter) Watches() *ReadBounds   { return &w.Target.Bounds }
func (*watchSinkAdapter) SendsFiles() bool         { return false }
func (*watchSinkAdapter) NeedsHeads() bool         { return false }
func (*watchSinkAdapter) Congested() bool          { return false }

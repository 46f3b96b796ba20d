package engine_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/ring"
)

// openFaulty opens a broker whose disks f can fail, with a topic of one partition.
func openFaulty(t testing.TB) (f *enginetest.Faults, o engine.Options, e *engine.Engine, p *enginetest.Peer, topic uint16) {
	t.Helper()
	f = &enginetest.Faults{}
	o = enginetest.SmallOptions(t.TempDir())
	o.OpenDevice = f.DeviceOpener(t)
	e = enginetest.MustOpen(t, o)
	p = enginetest.NewPeer(t, e)
	return f, o, e, p, p.Declare("t", 1).TopicID
}

func wantValue(t testing.TB, m *protocol.Msg, seq int) {
	t.Helper()
	if m.Sequence != uint64(seq) || binary.BigEndian.Uint64(m.Value[len(m.Value)-8:]) != uint64(seq-1) {
		t.Fatalf("got sequence %d with value %d, want sequence %d", m.Sequence, binary.BigEndian.Uint64(m.Value[len(m.Value)-8:]), seq)
	}
}

// closeFailed closes an engine whose disk failed; the error is expected.
func closeFailed(t testing.TB, e *engine.Engine) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), await.Limit)
	defer cancel()
	if err := e.Close(ctx); err == nil {
		t.Error("closing says nothing of the failed disk")
	} else if ctx.Err() != nil {
		t.Fatalf("closing hangs: %v", err)
	}
}

// checkAll reads everything back after a restart: what was acknowledged is there, in order, with its bytes.
func checkAll(t testing.TB, o engine.Options, name string, acked int) {
	t.Helper()
	e := enginetest.MustOpen(t, o)
	defer enginetest.MustClose(t, e)
	p := enginetest.NewPeer(t, e)
	r := p.Subscribe("check", p.Declare(name, 1).TopicID)
	for i := 1; i <= acked; i++ {
		m := r.Next()
		wantValue(t, &m, i)
	}
}

func TestEngine_FailedJournalWriteStopsAcknowledging(t *testing.T) {
	t.Parallel()
	f, o, e, p, topic := openFaulty(t)
	acked, err := p.PublishN(topic, 0, 200)
	if err != nil {
		t.Fatal(err)
	}
	var failed atomic.Int32
	f.Set(func(op *ring.Op) error {
		if op.Kind == ring.WriteSync && failed.Add(1) == 1 {
			return unix.EIO
		}
		return nil
	})
	n, err := p.PublishN(topic, acked, 200)
	if enginetest.ErrorCode(err) != protocol.CodeReadOnlyDegraded {
		t.Fatalf("after a failed write: %v, want 0x6002", err)
	}
	// The disk works again, but what the page cache and the device hold is not known: nothing may be acknowledged.
	if _, err := p.PublishN(topic, acked+n, 1); enginetest.ErrorCode(err) != protocol.CodeReadOnlyDegraded {
		t.Errorf("a later publish: %v, want 0x6002", err)
	}
	if ok, state := e.Healthy(); ok {
		t.Errorf("health is %q", state)
	}
	closeFailed(t, e)
	f.Set(nil)
	checkAll(t, o, "t", acked+n)
}

// isRound distinguishes the write of a round from that of the mark, which may come at any time.
func isRound(op *ring.Op) bool { return op.Kind == ring.WriteSync && !isMark(op) }

func isMark(op *ring.Op) bool {
	return op.Kind == ring.WriteSync && bytes.HasPrefix(op.Buf, []byte("MMJM"))
}

// What the disk says of a write may be wrong. The message is stored after the next start then, and the broker knows its
// producer.
func TestEngine_AFailedWriteThatIsOnTheDiskKeepsItsProducersWindow(t *testing.T) {
	t.Parallel()
	f, o, e, p, topic := openFaulty(t)
	p.PublishOne(topic, 7, 1)
	f.Set(func(op *ring.Op) error {
		if isRound(op) {
			return enginetest.ErrAfterSuccess{Err: unix.EIO}
		}
		return nil
	})
	m := protocol.Pub{TopicID: topic, ProducerID: 7, ProducerSeq: 2, Value: []byte("v")}
	req := p.Send(m)
	enginetest.Flush(p.Ingress)
	if _, err := p.Result(req); enginetest.ErrorCode(err) != protocol.CodeReadOnlyDegraded {
		t.Errorf("a failed write: %v, want 0x6002", err)
	}
	closeFailed(t, e)
	f.Set(nil)
	e = enginetest.MustOpen(t, o)
	defer enginetest.MustClose(t, e)
	p = enginetest.NewPeer(t, e)
	req = p.Send(m)
	enginetest.Flush(p.Ingress)
	if res, err := p.Result(req); err != nil || res.Sequence != 2 || res.Flags != protocol.ResultFlagDeduplicated {
		t.Errorf("sent again: %+v, %v; want sequence 2 as a duplicate", res, err)
	}
}

func TestEngine_ClosesAfterAFailedWriteWithMoreBehindIt(t *testing.T) {
	t.Parallel()
	f, o, e, p, topic := openFaulty(t)
	submitted := make(chan struct{})
	f.Held.Store(true)
	f.Set(func(op *ring.Op) error {
		if isRound(op) && !op.Inline {
			close(submitted)
			return unix.EIO
		}
		return nil
	})
	var reqs []uint64
	for range 2 {
		for range 100 { // more than is written inline
			reqs = append(reqs, p.Send(protocol.Pub{TopicID: topic, Value: make([]byte, 1000)}))
		}
		enginetest.Flush(p.Ingress)
		<-submitted // what comes now is gathered
	}
	f.Held.Store(false)
	closeFailed(t, e)
	for _, req := range reqs {
		if _, err := p.Result(req); enginetest.ErrorCode(err) != protocol.CodeReadOnlyDegraded {
			t.Fatalf("behind a failed write: %v, want 0x6002", err)
		}
	}
	f.Set(nil)
	checkAll(t, o, "t", 0)
}

// The journal's mark is written when nobody publishes. Its failure is reported at once, not with the next publish.
func TestEngine_FailedWriteOfAQuietJournalIsNoticed(t *testing.T) {
	t.Parallel()
	f, _, e, p, topic := openFaulty(t)
	f.Set(func(op *ring.Op) error {
		if isMark(op) {
			return unix.EIO
		}
		return nil
	})
	if _, err := p.PublishN(topic, 0, 1); err != nil && enginetest.ErrorCode(err) != protocol.CodeReadOnlyDegraded { // that of the topic's declaration may be due
		t.Fatal(err)
	}
	await.Until(t, "the failed write makes the broker unhealthy", func() error {
		if ok, state := e.Healthy(); ok {
			return fmt.Errorf("healthy: %s", state)
		}
		return nil
	})
	if _, err := p.PublishN(topic, 1, 1); enginetest.ErrorCode(err) != protocol.CodeReadOnlyDegraded {
		t.Errorf("a later publish: %v, want 0x6002", err)
	}
	closeFailed(t, e)
}

func TestEngine_FailedSegmentFlushStopsAcknowledging(t *testing.T) {
	t.Parallel()
	f, o, e, p, topic := openFaulty(t)
	f.Set(func(op *ring.Op) error {
		if op.Kind == ring.Sync {
			return unix.EIO
		}
		return nil
	})
	acked, err := 0, error(nil)
	for err == nil && acked < 64<<10 { // several times the journal
		var n int
		n, err = p.PublishN(topic, acked, 256)
		acked += n
	}
	if enginetest.ErrorCode(err) != protocol.CodeReadOnlyDegraded {
		t.Fatalf("with segments that can't be flushed: %v after %d, want 0x6002", err, acked)
	}
	closeFailed(t, e)
	f.Set(nil)
	checkAll(t, o, "t", acked)
}

func TestEngine_FullDiskRefusesBeforeAcknowledgingAndResumes(t *testing.T) {
	t.Parallel()
	f, _, e, p, topic := openFaulty(t)
	defer enginetest.MustClose(t, e)
	send := func(seq uint64, value []byte) (protocol.PubResult, error) {
		req := p.Send(protocol.Pub{TopicID: topic, ProducerID: 9, ProducerSeq: seq, Value: value})
		enginetest.Flush(p.Ingress)
		return p.Result(req)
	}
	first := make([]byte, 1016) // as publishN's
	if _, err := send(1, first); err != nil {
		t.Fatal(err)
	}
	acked, err := p.PublishN(topic, 1, 100)
	if err != nil {
		t.Fatal(err)
	}
	acked++
	f.Free.Store(1 << 20)
	// It takes until the free space is looked at.
	if acked, err = p.PublishUntilRefused(topic, acked); enginetest.ErrorCode(err) != protocol.CodeStorageHighWatermark {
		t.Fatalf("on a full disk: %v, want 0x4004", err)
	}
	if res, err := send(1, first); err != nil || res.Sequence != 1 || res.Flags != protocol.ResultFlagDeduplicated {
		t.Errorf("what is stored already, on a full disk: %+v, %v", res, err)
	}
	if _, err := send(2, first); enginetest.ErrorCode(err) != protocol.CodeStorageHighWatermark {
		t.Errorf("the producer's next one: %v, want 0x4004", err)
	}
	r := enginetest.NewPeer(t, e).Subscribe("g", topic)
	for i := 1; i <= acked; i++ {
		m := r.Next()
		wantValue(t, &m, i)
		if err := r.Ack(&m); err != nil {
			t.Fatalf("ACK on a full disk: %v", err)
		}
	}
	f.Free.Store(0)
	for {
		n, err := p.PublishN(topic, acked, 1)
		if n == 1 {
			break
		}
		if enginetest.ErrorCode(err) != protocol.CodeStorageHighWatermark {
			t.Fatal(err)
		}
	}
	m := r.Next()
	wantValue(t, &m, acked+1)
}

// TestEngine_SegmentsWithoutSpaceLoseNothing lets segment writes fail for want of space under load, until publishes are
// refused, and checks that everything goes on when there is space.
func TestEngine_SegmentsWithoutSpaceLoseNothing(t *testing.T) {
	t.Parallel()
	f, o, e, p, topic := openFaulty(t)
	var refused atomic.Int32
	f.Set(func(op *ring.Op) error {
		if op.Kind == ring.Write && refused.Add(1) > 3 {
			return unix.ENOSPC
		}
		return nil
	})
	acked, held := 0, 0
	for acked < 40<<10 {
		n, err := p.PublishN(topic, acked, 40<<10-acked)
		acked += n
		switch {
		case enginetest.ErrorCode(err) == protocol.CodeStorageHighWatermark:
			held++
			f.Set(nil) // there is free space again
			time.Sleep(time.Millisecond)
		case err != nil:
			t.Fatalf("after %d: %v", acked, err)
		}
	}
	if held == 0 {
		t.Error("no publish was refused")
	}
	enginetest.MustClose(t, e)
	o.OpenDevice = nil
	checkAll(t, o, "t", acked)
}

func TestEngine_ConsumerAcknowledgementsSurviveARestart(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	e := enginetest.MustOpen(t, o)
	p := enginetest.NewPeer(t, e)
	topic := p.Declare("t", 1).TopicID
	if _, err := p.PublishN(topic, 0, 300); err != nil {
		t.Fatal(err)
	}
	r := enginetest.NewPeer(t, e).Subscribe("g", topic)
	unacked := map[uint64]bool{}
	for i := 1; i <= 300; i++ {
		m := r.Next()
		wantValue(t, &m, i)
		if i%7 == 0 {
			unacked[m.Sequence] = true
			continue
		}
		if err := r.Ack(&m); err != nil {
			t.Fatal(err)
		}
	}
	e.ClientClosed(r.Client)
	enginetest.MustClose(t, e)
	e = enginetest.MustOpen(t, o)
	defer enginetest.MustClose(t, e)
	r = enginetest.NewPeer(t, e).Rejoin("g", topic, r.Sub.MemberID)
	for range len(unacked) {
		m := r.Next()
		if !unacked[m.Sequence] {
			t.Fatalf("sequence %d came again after its ACK was answered", m.Sequence)
		}
		delete(unacked, m.Sequence)
	}
	if len(unacked) != 0 {
		t.Errorf("not delivered again: %v", unacked)
	}
}

// TestEngine_PublishDoesNotAllocatePerMessage publishes batches through the whole path, from the event loop to the
// response, and looks at what the process allocated for it.
func TestEngine_PublishDoesNotAllocatePerMessage(t *testing.T) {
	e := enginetest.MustOpen(t, enginetest.SmallOptions(t.TempDir()))
	defer enginetest.MustClose(t, e)
	p := enginetest.NewPeer(t, e)
	topic := p.Declare("t", 4).TopicID
	c := &countingClient{Client: enginetest.NewClient(), done: make(chan struct{}, 1)}
	value := make([]byte, 100)
	const batch = 2000
	var pseq [4]uint64
	step := func() {
		c.left.Store(batch)
		for i := range batch {
			part := i % 4
			pseq[part]++
			p.Ingress.Publish(c, uint64(i), &protocol.Pub{TopicID: topic, Partition: uint16(part), ProducerID: 3, ProducerSeq: pseq[part], Value: value})
		}
		enginetest.Flush(p.Ingress)
		<-c.done
	}
	for range 30 {
		step()
	}
	if n := testing.AllocsPerRun(50, step); n > batch/10 {
		t.Errorf("%v allocations for %d publishes", n, batch)
	}
}

// countingClient counts responses and keeps nothing.
type countingClient struct {
	*enginetest.Client
	left atomic.Int64
	done chan struct{}
}

func (c *countingClient) Complete(_ uint64, frame []byte) {
	if protocol.Op(frame[4]) != protocol.OpOK {
		panic(fmt.Sprintf("answer %x", frame))
	}
	if c.left.Add(-1) == 0 {
		c.done <- struct{}{}
	}
}

func (c *countingClient) CompleteRun(req uint64, frames []byte, size int) {
	for frame := range slices.Chunk(frames, size) {
		c.Complete(req, frame)
	}
}

// TestEngine_SpaceReserveHoldsBetweenSpaceChecks: the free space is looked up once, and what is written afterwards
// counts nevertheless: a burst must not eat the reserve.
func TestEngine_SpaceReserveHoldsBetweenSpaceChecks(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	var f enginetest.Faults
	o.OpenDevice = f.DeviceOpener(t)
	const room = 40 << 20
	f.Free.Store(engine.DefaultSpaceReserveBytes + room)
	var looked atomic.Bool
	f.Set(func(op *ring.Op) error {
		if op.Kind == ring.StatFS && looked.Swap(true) {
			return unix.EIO
		}
		return nil
	})
	e := enginetest.MustOpen(t, o)
	defer enginetest.MustClose(t, e)
	p := enginetest.NewPeer(t, e)
	topic := p.Declare("t", 1).TopicID
	stored := 0
	for stored < 4*room/1024 {
		n, err := p.PublishN(topic, stored, 64)
		stored += n
		if code, _ := protocol.CodeOf(err); code == protocol.CodeStorageHighWatermark {
			return
		} else if err != nil && code != protocol.CodeBackpressure {
			t.Fatal(err)
		}
	}
	t.Errorf("%d KiB were stored where there was room for %d", stored, room>>10)
}

// The tail cache is evicted when new rounds find no memory. It holds much more than its messages, because a slab stays
// as long as one of its rounds does.
func TestEngine_RoundsKeptForConsumersLeaveRoomForNewOnes(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	o.TailBytes = 24 << 20
	e := enginetest.MustOpen(t, o)
	defer enginetest.MustClose(t, e)
	p := enginetest.NewPeer(t, e)
	topic := p.Declare("t", 1).TopicID
	publish := func(from int) {
		for i := range 40 {
			m := protocol.Pub{TopicID: topic, ProducerID: 1, ProducerSeq: uint64(from + i), Value: make([]byte, 256<<10)}
			if _, err := p.Result(p.Send(m)); err != nil {
				t.Fatal(err)
			}
		}
	}
	publish(1)
	for size := ring.MaxSlab; size >= ring.MinSlab; size /= 2 {
		for s := e.BufferPool(0).Get(size); s != nil; s = e.BufferPool(0).Get(size) {
			defer s.Release()
		}
	}
	publish(41)
}

// A topic of thousands of partitions is a record in the metadata: files are made for the partitions that are written
// to.
func TestEngine_ThousandsOfPartitionsAreMadeWithFewDiskOperations(t *testing.T) {
	t.Parallel()
	const partitions, most = 9000, 1000
	f := &enginetest.Faults{}
	var ops atomic.Int64
	f.Set(func(*ring.Op) error {
		ops.Add(1)
		return nil
	})
	o := enginetest.SmallOptions(t.TempDir())
	o.OpenDevice = f.DeviceOpener(t)
	for start := range 2 {
		e := enginetest.MustOpen(t, o)
		p := enginetest.NewPeer(t, e)
		topic := p.Declare("t", partitions).TopicID
		for _, partition := range []uint16{0, partitions - 1} {
			m := protocol.Pub{TopicID: topic, Partition: partition, ProducerID: 1, ProducerSeq: uint64(start + 1), Value: []byte("m")}
			req := p.Send(m)
			enginetest.Flush(p.Ingress)
			if res, err := p.Result(req); err != nil || res.Sequence != uint64(start+1) {
				t.Fatalf("start %d, partition %d: %+v, %v", start, partition, res, err)
			}
		}
		enginetest.MustClose(t, e)
		n := ops.Swap(0)
		t.Logf("start %d: %d disk operations", start, n)
		if n > most {
			t.Errorf("start %d: %d disk operations, want at most %d", start, n, most)
		}
	}
}

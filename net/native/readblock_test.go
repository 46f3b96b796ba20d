package native

import (
	"bytes"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/budget"
	"github.com/mortarmq/mortarmq/protocol"
)

// emptySocket returns a nonblocking socket that has nothing to read.
func emptySocket(t *testing.T) int {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = unix.Close(fds[0])
		_ = unix.Close(fds[1])
	})
	return fds[0]
}

func TestBlockReader_HeldFramesStayIntactWithinTheBudget(t *testing.T) {
	const blocks = 3
	budget := budget.NewPool(1<<30, nil).Open(budget.Spec{Max: blocks * readBlockBytes * blockBudgetDivisor})
	r, fd := blockReader{budget: budget}, emptySocket(t)
	content := func(i int) []byte { return bytes.Repeat([]byte{byte(i)}, eventReadBytes) }
	var frames [][]byte
	var owners []port.Releaser
	for frame := r.readEventIntoBlock(fd, content(0)); frame != nil; frame = r.readEventIntoBlock(fd, content(len(frames))) {
		own, _ := r.handOver(frame)
		frames, owners = append(frames, frame), append(owners, own)
		if len(frames)*eventReadBytes > (blocks+1)*readBlockBytes {
			t.Fatal("the reader has exceeded its budget and its current block")
		}
	}
	if used := budget.Used(); used != blocks*readBlockBytes {
		t.Errorf("the reader stopped at %d bytes, want %d blocks", used, blocks)
	}
	for i, frame := range frames {
		if !bytes.Equal(frame, content(i)) {
			t.Fatalf("frame %d was overwritten while it was held", i)
		}
		owners[i].Release()
	}
	if used := budget.Used(); used != 0 {
		t.Errorf("%d bytes are still charged", used)
	}
	if r.readEventIntoBlock(fd, content(0)) == nil || r.pinnedEndOffset != 0 {
		t.Error("the current block is not reused from its start")
	}
}

func TestBlockReader_ASmallFramePinsNothing(t *testing.T) {
	r := blockReader{budget: budget.NewPool(1<<30, nil).Open(budget.Spec{Max: protocol.MaxFrameSize})}
	stream := r.readEventIntoBlock(emptySocket(t), make([]byte, eventReadBytes))
	if own, ok := r.handOver(stream[:minInBlockPayloadBytes-1]); own != nil || !ok || r.pinnedEndOffset != 0 {
		t.Errorf("the frame has the owner %v and pins %d bytes; accepted: %v", own, r.pinnedEndOffset, ok)
	}
}

func TestStream_FramesOfEverySizeArriveWholeAndInOrder(t *testing.T) {
	t.Parallel()
	e := newFakeEngine(2)
	e.onPub = func(value []byte) {
		if !bytes.Equal(value, bytes.Repeat([]byte{byte(len(value))}, len(value))) {
			t.Errorf("a value of %d bytes has changed", len(value))
		}
	}
	s := serve(t, e, nil)
	p := connect(t, s)
	sizes := []int{1, minInBlockPayloadBytes + 1, 60_002, 103, 30_004, maxBlockOverrunBytes + 5, 20_006, maxBlockReadBytes + 7, 40_008}
	const frames = 200
	var stream []byte
	for i := range frames {
		size := sizes[i%len(sizes)]
		stream = pubFrame(stream, uint64(i+1), bytes.Repeat([]byte{byte(size)}, size))
	}
	p.send(stream)
	for i := range frames {
		p.expectPub(uint64(i + 1))
	}
	awaitStats(t, s, "all memory has returned", func(st Stats) bool {
		return st.OwnedBytes == 0 && st.PartialBytes == 0 && e.released.Load() == e.owned.Load()
	})
}

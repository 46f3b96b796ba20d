package native

import (
	"io"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

type releaseFunc func()

func (f releaseFunc) Release() { f() }

// The consumers and the publisher act in callbacks on the loop itself, so no socket stays full and scheduling does not
// affect the count.
func TestLoop_ReadsSocketsBetweenWriteTurns(t *testing.T) {
	t.Parallel()
	const consumers, frames = 4, 256
	frame := msgFrame(1, 32<<10)
	var (
		written, worst int
		readableAt     = -1 // written when the unread PUB arrived
		done           = make(chan int, 1)
	)
	e := holdHeartbeats(newFakeEngine(1))
	e.onPub = func([]byte) { readableAt = -1 }
	s := serve(t, e, nil)
	publisher, handle := subscriber(t, s, e)
	socket := []unix.PollFd{{Fd: int32(handle.(*conn).fd), Events: unix.POLLIN}}
	sent := func(to *peer) {
		if _, err := io.CopyN(io.Discard, to.r, int64(len(frame))); err != nil {
			t.Error(err)
		}
		written += len(frame)
		if readableAt < 0 {
			if _, err := publisher.conn.Write(pubFrame(nil, 1, nil)); err != nil {
				t.Error(err)
			}
			_, _ = unix.Poll(socket, int(await.Limit.Milliseconds()))
			readableAt = written
		}
		worst = max(worst, written-readableAt)
		if written == consumers*frames*len(frame) {
			done <- worst
		}
	}
	var backlogs []port.Client
	var readers []*peer
	for range consumers {
		p, c := subscriber(t, s, e)
		readers, backlogs = append(readers, p), append(backlogs, c)
	}
	for i, c := range backlogs {
		for range frames {
			c.PushOwned(frame, releaseFunc(func() { sent(readers[i]) }))
		}
	}
	for _, c := range backlogs {
		c.Flush()
	}
	// A turn may begin just below the loop's limit, and ends with a whole frame.
	if got, limit := wait(t, "the backlogs are written", done), 2*(maxConnBytesPerTurn+len(frame)); got > limit {
		t.Errorf("%d bytes were written while a request waited to be read, want at most %d", got, limit)
	}
}

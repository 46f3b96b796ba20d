package peer

import (
	"bytes"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// Nothing follows the frame that fills the socket, so the writer must finish it unprompted.
func TestDirect_TheWriterFinishesAPartlyWrittenFrame(t *testing.T) {
	t.Parallel()
	withAndWithoutTLS(t, func(t *testing.T, change func(o *Options)) {
		nodes := newNodes(t, 2, func(o *Options) {
			o.Unreleased, o.PingInterval, o.IdleTimeout = 1<<20, time.Hour, 2*time.Hour
			change(o)
		})
		waitConnected(t, nodes)
		a, b := nodes[0], nodes[1]
		b.rec.hold.Store(true)
		q, payload, sent := a.link(b.id, peerwire.Log).queue, randomBytes(10_001), 0
		for unfinished := false; !unfinished; {
			sent++
			if f := appendAt(sent); !a.Append(b.id, &f, payload, nil) {
				t.Fatalf("APPEND %d was refused", sent)
			}
			await.True(t, "a direct write has ended", func() bool {
				q.mu.Lock()
				defer q.mu.Unlock()
				unfinished = q.directWriter != nil && q.directWriter.hasPartialWrite
				return unfinished || (q.directWriter != nil && !q.writeInProgress && q.unsentBytes == 0)
			})
		}
		b.rec.releaseHeld()
		for i, e := range b.rec.wait(t, "every frame", sent, func(e *event) bool { return e.what == "APPEND" }) {
			if e.append != appendAt(i+1) || !bytes.Equal(e.payload, payload) {
				t.Fatalf("APPEND %d is %+v", i, e.append)
			}
		}
	})
}

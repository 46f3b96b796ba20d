package engine_test

import (
	"bytes"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// busyClient records, for each response, whether a round was being written at that time.
type busyClient struct {
	*enginetest.Client
	e    *engine.Engine
	busy map[uint64]bool
}

func (c busyClient) note(req uint64) {
	for _, s := range c.e.Control().Shards {
		c.busy[req] = c.busy[req] || shard.Hooks(s).UnflushedRoundCount() > 0
	}
}

func (c busyClient) Complete(req uint64, frame []byte) {
	c.note(req)
	c.Client.Complete(req, frame)
}

func (c busyClient) CompleteRun(req uint64, frames []byte, size int) {
	c.note(req)
	c.Client.CompleteRun(req, frames, size)
}

// A large next round is submitted before the responses for the previous one are sent. A small one is not, because the
// shard would write it inline and the producers would wait for it.
func TestShard_SubmitsALargeRoundBeforeResponding(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		size int
		busy bool
	}{
		{"large", 2 * wal.DefaultInlineRoundBytes, true},
		{"small", 1 << 10, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			at := &enginetest.SimClock{Elapsed: time.Second}
			w := openStepped(t, t.TempDir(), at, newSimDisk(1, at))
			topic := w.topic("t", 1)
			c := busyClient{w.c, w.e, map[uint64]bool{}}
			publish := func(size int) uint64 {
				req := w.c.NextRequest()
				w.in.Publish(c, req, &protocol.Pub{TopicID: topic, Value: bytes.Repeat([]byte{1}, size)})
				enginetest.Flush(w.in)
				return req
			}
			first := publish(2 * wal.DefaultInlineRoundBytes)
			w.e.Step() // it is at the disk
			second := publish(tt.size)
			w.e.Step()
			if w.answered(first) {
				t.Fatal("the first round didn't take any time")
			}
			if !w.runUntil(time.Minute, func() bool { return w.answered(second) }) {
				t.Fatal("the second publish is never answered")
			}
			if c.busy[first] != tt.busy {
				t.Errorf("with the first answer a round was at the disk: %t", c.busy[first])
			}
		})
	}
}

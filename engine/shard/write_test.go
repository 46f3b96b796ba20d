package shard

import (
	"testing"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/wal"
)

func TestAtomicWrites_OnlyOneRoundOfLightOnesPassesAPause(t *testing.T) {
	const roundBytes = 1 << 20
	ofSize := func(n int) *port.Write {
		return &port.Write{Messages: []port.WriteMessage{{Record: wal.Record{Value: make([]byte, n)}}}}
	}
	light, heavy := ofSize(100), ofSize(roundBytes/2)
	var q atomicWriteQueue
	q.setPaused(true)
	if q.mustPause(light, roundBytes) || !q.mustPause(heavy, roundBytes) {
		t.Error("a pause must hold back the heavy write, and only that one")
	}
	q.lightBytesInPause = roundBytes
	if !q.mustPause(light, roundBytes) {
		t.Error("light writes pass a pause without a limit")
	}
	q.setPaused(false)
	if q.mustPause(heavy, roundBytes) {
		t.Error("the heavy write waits without a pause")
	}
	q.setPaused(true)
	if q.mustPause(light, roundBytes) {
		t.Error("a new pause has no allowance for light writes")
	}
}

package wal

import (
	"log/slog"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/throttle"
)

func TestShortage_OutlastsAPauseOfTheProcess(t *testing.T) {
	s, retries := &Store{log: slog.New(slog.DiscardHandler)}, 0
	s.trash.shared = &throttle.Backlog{}
	s.waitForSpace("write", syscall.ENOSPC, func() { retries++ })
	s.now += time.Minute
	s.spaceWaiters.step(s)
	if retries != 1 || !s.spaceWaiters.diskFull {
		t.Fatalf("after the pause: %d retries, full %v; want 1 retry on a full disk", retries, s.spaceWaiters.diskFull)
	}
	s.now = s.spaceWaiters.nextStepAt()
	s.spaceWaiters.step(s)
	if s.spaceWaiters.diskFull {
		t.Error("the disk counts as full although the retry did not fail")
	}
}

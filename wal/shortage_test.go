package wal

import (
	"log/slog"
	"syscall"
	"testing"
	"time"
)

func TestShortage_OutlastsAPauseOfTheProcess(t *testing.T) {
	s, retries := &Store{log: slog.New(slog.DiscardHandler)}, 0
	s.starve("write", syscall.ENOSPC, func() { retries++ })
	s.now += time.Minute
	if s.space.step(s); retries != 1 || !s.space.full {
		t.Fatalf("after the pause: %d retries, full %v; want 1 retry on a full disk", retries, s.space.full)
	}
	s.now = s.space.next()
	if s.space.step(s); s.space.full {
		t.Error("the disk counts as full although the retry did not fail")
	}
}

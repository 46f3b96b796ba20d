package shard

import (
	"testing"
	"time"
)

func TestLend_OneSlowWriteDoesNotPauseInlineTurns(t *testing.T) {
	var d inlineTurnState
	for range 10 {
		d.recordWrite(0, 100*time.Microsecond)
	}
	d.recordWrite(0, time.Minute)
	if d.pausedUntil != 0 {
		t.Error("the lending rests after one slow write")
	}
	for range 3 {
		d.recordWrite(time.Second, 2*time.Millisecond)
	}
	if d.pausedUntil == 0 {
		t.Error("it does not after several")
	}
}

func TestAlarm_WakesOnlyForAnEarlierDeadline(t *testing.T) {
	var a movableAlarm
	a.setDeadline(10)
	if got := a.arm(); got != 10 {
		t.Fatalf("armed for %d, want 10", got)
	}
	if a.setDeadline(30) || a.setDeadline(20) {
		t.Error("a deadline after the timer wakes the sleeper")
	}
	if got := a.arm(); got != 20 {
		t.Errorf("rearmed for %d, want 20", got)
	}
	if !a.setDeadline(15) {
		t.Error("a deadline before the timer does not wake the sleeper")
	}
}

func TestInline_WritesPostponeTheJournalsStepOnce(t *testing.T) {
	const soon = 10 * time.Millisecond
	for growing, want := range map[bool]time.Duration{false: maxWakeDelay, true: soon} {
		d := inlineTurnState{journalStepAt: soon}
		d.scheduleJournalStep(0, growing)
		d.scheduleJournalStep(time.Millisecond, growing)
		if d.journalStepAt != want {
			t.Errorf("growing %v: the step is due at %v, want %v", growing, d.journalStepAt, want)
		}
	}
}

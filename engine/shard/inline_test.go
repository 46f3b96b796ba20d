package shard

import (
	"testing"
	"time"
)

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
		d := inlineTurns{journalStepAt: soon}
		d.scheduleJournalStep(0, growing)
		d.scheduleJournalStep(time.Millisecond, growing)
		if d.journalStepAt != want {
			t.Errorf("growing %v: the step is due at %v, want %v", growing, d.journalStepAt, want)
		}
	}
}

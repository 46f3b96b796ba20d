package sim

import (
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
)

func TestReminders_AreStoredOnceAndStayCancelled(t *testing.T) { runBeside(t, runReminders, 1, 1, 3) }

func TestSoakReminders(t *testing.T) {
	testsize.Soak(t)
	runBeside(t, runReminders, reminderSeed, reminderRuns, 300)
}

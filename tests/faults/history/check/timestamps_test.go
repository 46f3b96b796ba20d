package check

import (
	"testing"
	"time"
)

// stamped gives each message the timestamp at which it was sent, and has the log read at 30 s.
func stamped(h *History) {
	h.Read = 30 * s
	for i := range h.Log {
		h.Log[i].Stored = h.Messages[i].Sent
	}
}

func stampOfM3(t Time) edit { return all(stamped, func(h *History) { h.Log[2].Stored = t }) }

func shifted(replicaGroup string, from, to Time) edit {
	return func(h *History) { h.Shifts = append(h.Shifts, Shift{from, to, replicaGroup}) }
}

func TestCheck_TimestampsAreTrueAndNeverDecrease(t *testing.T) {
	const year, excused = 365 * 24 * time.Hour, string(shiftedClock)
	inDoubt, wrong := outcome(Unknown), shifted("g0", 1, 20*s)
	requireVerdicts(t, []verdict{
		{"they are true", "", []edit{stamped}},
		{"one is after its confirmation", "mistimed", []edit{stampOfM3(4 * s)}},
		{"one is before its publish", "mistimed", []edit{stampOfM3(2 * s)}},
		{"a publish in doubt arrives late", "", []edit{inDoubt, stampOfM3(12 * s)}},
		{"but not after its delivery", "mistimed", []edit{inDoubt, stampOfM3(14 * s)}},
		{"nor after the last read", "mistimed", []edit{inDoubt, unread, stampOfM3(31 * s)}},
		{"a wrong clock costs a second", excused, []edit{wrong, stampOfM3(4 * s)}},
		{"it is believed", "mistimed", []edit{wrong, stampOfM3(year)}},
		{"it was corrected before", "mistimed", []edit{shifted("g0", 1, 2*s), stampOfM3(4 * s)}},
		{"it goes wrong later", "mistimed", []edit{shifted("g0", 5*s, 6*s), stampOfM3(4 * s)}},
		{"it is in another replica group", "mistimed", []edit{twoHomes, shifted("g1", 1, 20*s), stampOfM3(4 * s)}},
		{"it makes them decrease", "mistimed", []edit{wrong, stampOfM3(2*s - 1)}},
	})
}

func TestCheck_AWrongClockNeitherCutsADelayNorExpiresAMessage(t *testing.T) {
	delay := func(d time.Duration) edit { return func(h *History) { h.Messages[2].Delay = d } } // m3 waits 10 s
	wrong := shifted("g0", 5*s, 6*s)
	requireVerdicts(t, []verdict{
		{"a delay is a second short", "early", []edit{delay(11 * s)}},
		{"while a clock is wrong", string(shiftedClock), []edit{delay(11 * s), wrong}},
		{"before a clock is wrong", "early", []edit{delay(11 * s), shifted("g0", 14*s, 20*s)}},
		{"it is three seconds short", "early", []edit{delay(13 * s), wrong}},
		{"messages expire within an hour's retention", "lost", []edit{retention("3600000", 1), trimmed, wrong}},
	})
}

package broker

import (
	"errors"
	"time"

	"github.com/mortarmq/mortarmq/engine"
)

// now returns the broker's time.
func (s *source) now() time.Time {
	if b := s.currentBackend(); b != nil {
		return b.WallClock().Now()
	}
	return time.Now()
}

// confirmedNow returns the time by which tokens are valid.
func (s *source) confirmedNow() time.Time {
	if b := s.currentBackend(); b != nil {
		return b.WallClock().Confirmed()
	}
	return time.Now()
}

func (s *source) clockStatus() (st engine.ClockStatus) {
	if b := s.currentBackend(); b != nil {
		st = b.ClockStatus()
	}
	return st
}

func (s *source) acceptClock(dryRun bool) (step time.Duration, err error) {
	if b := s.currentBackend(); b != nil {
		return b.AcceptClock(dryRun)
	}
	return 0, errors.New("the broker is starting")
}

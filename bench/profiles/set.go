// Package profiles takes Go's profiles of a broker under load, and summarizes them.
package profiles

import (
	"errors"
	"os"
	"path/filepath"
	"runtime/pprof"
	"time"

	"github.com/mortarmq/mortarmq/tests/harness"
)

// Set collects the profiles of a run.
type Set struct {
	// Dir gets the files.
	Dir   string
	taken []profiles
}

// Broker takes the profiles of a broker while fn loads it for LoadTime(turn). Their files' names start with name.
func (s *Set) Broker(d *harness.Daemon, name string, turn time.Duration, fn func() error) error {
	p := startProfiles(d, filepath.Join(s.Dir, name), turn)
	err := fn()
	list, stopErr := p.stop()
	if err != nil {
		return err
	}
	s.taken = append(s.taken, list)
	return stopErr
}

// Client starts a CPU profile of this process, where the Go clients run.
func (s *Set) Client(name string) (stop func() error, err error) {
	f, err := os.Create(filepath.Join(s.Dir, name+"-client-cpu.pprof"))
	if err != nil {
		return nil, err
	}
	if err := pprof.StartCPUProfile(f); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return func() error {
		pprof.StopCPUProfile()
		return f.Close()
	}, nil
}

// WriteSummary writes profiles.md and the folded stacks, if any profile was taken. binary is the broker's.
func (s *Set) WriteSummary(binary string) error {
	if len(s.taken) == 0 {
		return nil
	}
	return summarize(binary, s.Dir, s.taken)
}

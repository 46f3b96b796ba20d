package bench

import (
	"errors"
	"os"
	"path/filepath"
	"runtime/pprof"
	"time"

	"github.com/mortarmq/mortarmq/tests/harness"
)

// profileSet collects the profiles of a run.
type profileSet struct {
	// dir gets the files.
	dir   string
	taken []profiles
}

// broker takes the profiles of a broker while fn loads it for profileTime(turn). Their files' names start with name.
func (s *profileSet) broker(d *harness.Daemon, name string, turn time.Duration, fn func() error) error {
	p := startProfiles(d, filepath.Join(s.dir, name), turn)
	err := fn()
	list, stopErr := p.stop()
	if err != nil {
		return err
	}
	s.taken = append(s.taken, list)
	return stopErr
}

// client starts a CPU profile of this process, where the Go clients run.
func (s *profileSet) client(name string) (stop func() error, err error) {
	f, err := os.Create(filepath.Join(s.dir, name+"-client-cpu.pprof"))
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

// writeSummary writes profiles.md and the folded stacks, if any profile was taken. binary is the broker's.
func (s *profileSet) writeSummary(binary string) error {
	if len(s.taken) == 0 {
		return nil
	}
	return summarize(binary, s.dir, s.taken)
}

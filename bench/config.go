package bench

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/bench/host"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/bench/systems"
)

// Config says what to measure. Start from DefaultConfig. Rows, Systems, Rounds, Duration and LeadIn may be left empty:
// each kind of comparison has its own defaults for them.
type Config struct {
	rows.Settings
	// Dir gets the data directories, so it decides which device is measured.
	Dir string
	// InMemory says that Dir is meant to be on a file system in memory, so that no warning is due.
	InMemory bool

	Rows []string
	// Systems that are not installed are left out, unless they are also in Required.
	Systems, Required []string
	// Peers are the other brokers that join the default systems.
	Peers []string
	// Rounds is how often each system is measured in a row: for Duration, after LeadIn of untimed load.
	Rounds           int
	Duration, LeadIn time.Duration
	// Profile adds a turn in which mortard's profiles are taken.
	Profile bool
	// Checkpoint, if set, gets all samples so far after each row.
	Checkpoint func([]results.Sample)

	// shortened gives each row fewer and shorter turns.
	shortened bool
	// lockPath is LockPath, except in tests.
	lockPath string
}

// DefaultConfig returns the overview of mortard, without its binary.
func DefaultConfig() Config {
	return Config{
		Settings: rows.Settings{
			Options:      host.Options{MortardSettings: map[string]any{}, FloorBytes: 64 << 20},
			WarmupLimit:  time.Minute,
			BacklogBytes: 768 << 20,
		},
		Dir:      ".",
		lockPath: LockPath,
	}
}

// Quick shortens the run: the figures show that everything works, and roughly how well.
func (c *Config) Quick() {
	c.shortened, c.WarmupLimit, c.BacklogBytes = true, 10*time.Second, 128<<20
}

// Validate reports everything that is wrong.
func (c *Config) Validate() error {
	var errs []error
	check := func(ok bool, format string, args ...any) {
		if !ok {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	among := func(what string, chosen, all []string) {
		for _, name := range chosen {
			check(slices.Contains(all, name), "unknown %s %q: use some of %s", what, name, strings.Join(all, ","))
		}
	}
	check(c.Mortard != "", "no mortard binary given")
	among("row", c.Rows, RowNames())
	among("system", c.Systems, systems.Names())
	among("peer", c.Peers, systems.Peers())
	check(c.Rounds >= 0, "rounds is %d: use 1 or more", c.Rounds)
	check(c.Duration >= 0, "duration is %v: use more than 0", c.Duration)
	check(c.LeadIn >= 0, "warmup is %v: use more than 0", c.LeadIn)
	check(c.WarmupLimit >= 0, "warmup-limit is %v: use 0 or more", c.WarmupLimit)
	check(c.BacklogBytes >= 4096, "backlog-bytes is %d: use 4096 or more", c.BacklogBytes)
	check(c.HeapMiB == 0 || c.HeapMiB >= 256, "jvm-heap-mib is %d: use 256 or more, or 0 for the default", c.HeapMiB)
	check(len(errs) > 0 || len(c.steps())+len(c.cells()) > 0,
		"none of the selected rows has one of the selected systems")
	return errors.Join(errs...)
}

// install installs a system's broker if it is a peer, and returns its version.
func (c *Config) install(name string) (version string, err error) {
	return systems.Install(name, &c.Options, c.Dir)
}

// checkRequired reports every required system that cannot run.
func (c *Config) checkRequired() error {
	var errs []error
	for _, name := range c.selectedSystems() {
		if _, err := c.install(name); err != nil && slices.Contains(c.Required, name) {
			errs = append(errs, fmt.Errorf("%s: %w", name, err))
		}
	}
	return errors.Join(errs...)
}

package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"runtime/debug"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/bench/host"
	"github.com/mortarmq/mortarmq/bench/machine"
	"github.com/mortarmq/mortarmq/bench/profiles"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/bench/systems"
)

// arena runs the rows: one after the other, with the systems taking turns in each round.
type arena struct {
	cfg *Config
	// dir gets the data directories.
	dir   string
	log   io.Writer
	hosts map[host.Key]*rows.Server
	// broken are the hosts that did not start.
	broken map[host.Key]bool
	// java runs from its first row to its last.
	java  *rows.JavaProducer
	names int
	// progress starts each line of the log.
	progress string
	samples  []results.Sample
	errs     []error
	profiles profiles.Set
}

func newArena(cfg *Config, dir string, log io.Writer) *arena {
	return &arena{cfg: cfg, dir: dir, log: log, hosts: map[host.Key]*rows.Server{}, broken: map[host.Key]bool{},
		profiles: profiles.Set{Dir: cfg.Out}}
}

// run measures every selected row. A system that fails skips the rest of its row and is reported at the end.
// The next row gets a new broker in its place.
func (a *arena) run(ctx context.Context) ([]results.Sample, error) {
	defer debug.SetGCPercent(debug.SetGCPercent(rows.ClientGCPercent))
	cfg := a.cfg
	steps := slices.DeleteFunc(cfg.steps(), func(st step) bool { return st.CheckSupported() != nil })
	for i := range steps {
		steps[i].entrants = slices.DeleteFunc(steps[i].entrants, func(name string) bool {
			_, err := cfg.install(name)
			return err != nil
		})
	}
	for i := 0; i < len(steps) && ctx.Err() == nil; i++ {
		a.progress = fmt.Sprintf("[%d/%d] %s", i+1, len(steps), steps[i].Name)
		if !steps[i].rising || !rows.BeyondSaturation(results.Groups(a.samples), steps[i].Job.Rate) {
			a.runRow(ctx, steps[i])
		}
		a.stopHostsExcept(steps[i+1:])
		if cfg.Checkpoint != nil {
			cfg.Checkpoint(a.samples)
		}
	}
	a.stopHostsExcept(nil)
	a.errs = append(a.errs, a.runCells(ctx))
	return a.samples, errors.Join(append(a.errs, ctx.Err())...)
}

func (a *arena) stopHostsExcept(steps []step) {
	needed, needsJava := map[host.Key]bool{}, false
	for _, st := range steps {
		for _, name := range st.entrants {
			needed[st.HostOf(systems.Named(name))] = true
			needsJava = needsJava || systems.Named(name).UsesJavaProducer()
		}
	}
	if a.java != nil && (!needsJava || a.java.Alive().Err() != nil) {
		a.java.Kill()
		a.java = nil
	}
	for key, h := range a.hosts {
		if !needed[key] || h.Failed {
			a.errs = append(a.errs, h.Stop())
			delete(a.hosts, key)
		}
	}
}

func (a *arena) runRow(ctx context.Context, st step) {
	leadIn := cmp.Or(a.cfg.LeadIn, min(st.length/8, time.Second))
	var entrants []*rows.Entrant
	for _, name := range st.entrants {
		e := &rows.Entrant{Row: st.Row, System: systems.Named(name), Settings: a.cfg.Settings, Length: st.length,
			LeadIn: leadIn, NewName: a.newName}
		if a.attempt(ctx, e, "warm-up", func() (string, error) { return a.prepare(ctx, e) }) {
			entrants = append(entrants, e)
		}
	}
	running, gate := slices.Clone(entrants), a.diskGate(st.Row)
	for round := 1; round <= st.rounds; round++ {
		for _, e := range rows.TurnOrder(running, round) {
			turn := fmt.Sprintf("round %d/%d", round, st.rounds)
			if !a.attempt(ctx, e, turn, func() (string, error) { return a.measure(ctx, e, round, gate) }) {
				running = slices.DeleteFunc(running, func(other *rows.Entrant) bool { return other == e })
			}
		}
	}
	for _, e := range running {
		if a.cfg.Profile && e.CanProfile() {
			a.attempt(ctx, e, "profile", func() (string, error) { return "done", e.Profile(ctx, &a.profiles) })
		}
	}
	removed := map[string]bool{}
	for _, e := range entrants {
		if topic, ok := e.KeptTopic(); ok && !removed[topic.Name] && !e.Server.Failed && ctx.Err() == nil {
			removed[topic.Name] = true
			err := e.Server.Use(ctx, func(ctx context.Context) error { return e.Remove(ctx, topic) })
			a.errs = append(a.errs, err)
		}
	}
}

// diskGate returns the gate before each turn of a row. It is off unless the row measures latency.
func (a *arena) diskGate(r *rows.Row) *machine.DiskGate {
	var limit time.Duration
	if r.MeasuresLatency() {
		limit = a.cfg.WarmupLimit / 6
	}
	return machine.NewDiskGate(a.dir, limit)
}

// attempt logs one step of an entrant, and reports whether it succeeded.
func (a *arena) attempt(ctx context.Context, e *rows.Entrant, step string, fn func() (string, error)) bool {
	if ctx.Err() != nil {
		return false
	}
	fmt.Fprintf(a.log, "%s  %s  %s ... ", a.progress, step, e.System.Name)
	began := time.Now()
	outcome, err := fn()
	if err != nil {
		fmt.Fprintln(a.log, err)
		if !errors.Is(err, rows.ErrSkipped) && ctx.Err() == nil {
			a.errs = append(a.errs, fmt.Errorf("%s, %s, %s: %w", e.Row.Name, e.System.Name, step, err))
			if e.Server != nil {
				e.Server.Failed = true
			}
		}
		return false
	}
	fmt.Fprintf(a.log, "%s  (took %.1f s)\n", outcome, time.Since(began).Seconds())
	return true
}

// prepare starts the entrant's broker and its Java producer unless they run, and warms them up.
func (a *arena) prepare(ctx context.Context, e *rows.Entrant) (outcome string, err error) {
	e.Server, err = a.serverFor(ctx, e.Row.HostOf(e.System))
	if err != nil {
		return "", err
	}
	if e.System.UsesJavaProducer() {
		if a.java == nil {
			a.java, err = rows.StartJavaProducer(filepath.Join(a.dir, "java"), a.cfg.Out)
			if err != nil {
				return "", err
			}
		}
		e.Java = a.java
	}
	err = e.Prepare(ctx)
	return e.Warmup.String(), err
}

func (a *arena) serverFor(ctx context.Context, key host.Key) (*rows.Server, error) {
	if a.broken[key] {
		return nil, fmt.Errorf("%w: the broker did not start", rows.ErrSkipped)
	}
	if a.hosts[key] == nil {
		options := a.cfg.Options
		options.DiskMiB = cmp.Or(options.DiskMiB, rows.FaultDiskMiB(a.cfg.Duration))
		h, err := host.Start(ctx, &options, key, filepath.Join(a.dir, key.String()))
		if err != nil {
			a.broken[key] = true
			return nil, err
		}
		a.hosts[key] = rows.NewServer(h)
	}
	return a.hosts[key], nil
}

func (a *arena) measure(ctx context.Context, e *rows.Entrant, round int, gate *machine.DiskGate) (string, error) {
	busyDisk, err := gate.Await(ctx)
	if err != nil {
		return "", err
	}
	s, err := e.Turn(ctx, round)
	if err != nil {
		return "", err
	}
	s.BusyDisk = busyDisk
	a.samples = append(a.samples, s)
	return s.Brief(), nil
}

// newName returns a name for a topic or a group that has not been used in this run.
func (a *arena) newName() string {
	a.names++
	return fmt.Sprint("bench", a.names)
}

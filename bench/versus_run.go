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
)

// arena runs the rows: one after the other, with the systems taking turns in each round.
type arena struct {
	cfg *Config
	// dir gets the data directories.
	dir   string
	log   io.Writer
	hosts map[hostKey]*server
	// broken are the hosts that did not start.
	broken map[hostKey]bool
	// java runs from its first row to its last.
	java  *javaProducer
	names int
	// progress starts each line of the log.
	progress string
	samples  []Sample
	errs     []error
	profiles profileSet
}

func newArena(cfg *Config, dir string, log io.Writer) *arena {
	return &arena{cfg: cfg, dir: dir, log: log, hosts: map[hostKey]*server{}, broken: map[hostKey]bool{},
		profiles: profileSet{dir: cfg.Out}}
}

// run measures every selected row. A system that fails skips the rest of its row and is reported at the end.
// The next row gets a new broker in its place.
func (a *arena) run(ctx context.Context) ([]Sample, error) {
	defer debug.SetGCPercent(debug.SetGCPercent(clientGCPercent))
	cfg := a.cfg
	steps := slices.DeleteFunc(cfg.steps(), func(st step) bool { return st.checkSupported() != nil })
	for i := range steps {
		steps[i].entrants = slices.DeleteFunc(steps[i].entrants, func(name string) bool {
			_, err := cfg.install(name)
			return err != nil
		})
	}
	for i := 0; i < len(steps) && ctx.Err() == nil; i++ {
		a.progress = fmt.Sprintf("[%d/%d] %s", i+1, len(steps), steps[i].name)
		if !steps[i].rising || !beyondSaturation(groups(a.samples), steps[i].job.Rate) {
			a.runRow(ctx, steps[i])
		}
		a.stopHostsExcept(steps[i+1:])
		if cfg.Checkpoint != nil {
			cfg.Checkpoint(a.samples)
		}
	}
	a.stopHostsExcept(nil)
	return a.samples, errors.Join(append(a.errs, ctx.Err())...)
}

func (a *arena) stopHostsExcept(steps []step) {
	needed, needsJava := map[hostKey]bool{}, false
	for _, st := range steps {
		for _, name := range st.entrants {
			needed[st.hostOf(systemNamed(name))] = true
			needsJava = needsJava || systemNamed(name).usesJavaProducer()
		}
	}
	if a.java != nil && (!needsJava || a.java.Alive().Err() != nil) {
		a.java.Kill()
		a.java = nil
	}
	for key, h := range a.hosts {
		if !needed[key] || h.failed {
			a.errs = append(a.errs, h.stop())
			delete(a.hosts, key)
		}
	}
}

func (a *arena) runRow(ctx context.Context, st step) {
	leadIn := cmp.Or(a.cfg.LeadIn, min(st.length/8, time.Second))
	var entrants []*entrant
	for _, name := range st.entrants {
		e := &entrant{row: st.row, system: systemNamed(name), settings: a.cfg.Settings, length: st.length,
			leadIn: leadIn, newName: a.newName}
		if a.attempt(ctx, e, "warm-up", func() (string, error) { return a.prepare(ctx, e) }) {
			entrants = append(entrants, e)
		}
	}
	running, gate := slices.Clone(entrants), a.diskGate(st.row)
	for round := 1; round <= st.rounds; round++ {
		for _, e := range turnOrder(running, round) {
			turn := fmt.Sprintf("round %d/%d", round, st.rounds)
			if !a.attempt(ctx, e, turn, func() (string, error) { return a.measure(ctx, e, round, gate) }) {
				running = slices.DeleteFunc(running, func(other *entrant) bool { return other == e })
			}
		}
	}
	for _, e := range running {
		if a.cfg.Profile && e.canProfile() {
			a.attempt(ctx, e, "profile", func() (string, error) { return "done", e.profile(ctx, &a.profiles) })
		}
	}
	removed := map[string]bool{}
	for _, e := range entrants {
		if topic, ok := e.keptTopic(); ok && !removed[topic.Name] && !e.host.failed && ctx.Err() == nil {
			removed[topic.Name] = true
			err := e.host.use(ctx, func(ctx context.Context) error { return e.remove(ctx, topic) })
			a.errs = append(a.errs, err)
		}
	}
}

// diskGate returns the gate before each turn of a row. It is off unless the row measures latency.
func (a *arena) diskGate(r *row) *diskGate {
	var limit time.Duration
	if r.measuresLatency() {
		limit = a.cfg.WarmupLimit / 6
	}
	return newDiskGate(a.dir, limit)
}

// attempt logs one step of an entrant, and reports whether it succeeded.
func (a *arena) attempt(ctx context.Context, e *entrant, step string, fn func() (string, error)) bool {
	if ctx.Err() != nil {
		return false
	}
	fmt.Fprintf(a.log, "%s  %s  %s ... ", a.progress, step, e.system.name)
	began := time.Now()
	outcome, err := fn()
	if err != nil {
		fmt.Fprintln(a.log, err)
		if !errors.Is(err, errSkipped) && ctx.Err() == nil {
			a.errs = append(a.errs, fmt.Errorf("%s, %s, %s: %w", e.row.name, e.system.name, step, err))
			if e.host != nil {
				e.host.failed = true
			}
		}
		return false
	}
	fmt.Fprintf(a.log, "%s  (took %.1f s)\n", outcome, time.Since(began).Seconds())
	return true
}

// prepare starts the entrant's broker and its Java producer unless they run, and warms them up.
func (a *arena) prepare(ctx context.Context, e *entrant) (outcome string, err error) {
	e.host, err = a.serverFor(ctx, e.row.hostOf(e.system))
	if err != nil {
		return "", err
	}
	if e.system.usesJavaProducer() {
		if a.java == nil {
			a.java, err = startJavaProducer(filepath.Join(a.dir, "java"), a.cfg.Out)
			if err != nil {
				return "", err
			}
		}
		e.java = a.java
	}
	err = e.prepare(ctx)
	return e.warmup.String(), err
}

func (a *arena) serverFor(ctx context.Context, key hostKey) (*server, error) {
	if a.broken[key] {
		return nil, fmt.Errorf("%w: the broker did not start", errSkipped)
	}
	if a.hosts[key] == nil {
		options := a.cfg.Options
		options.DiskMiB = cmp.Or(options.DiskMiB, faultDiskMiB(a.cfg.Duration))
		h, err := startHost(ctx, &options, key, filepath.Join(a.dir, key.String()))
		if err != nil {
			a.broken[key] = true
			return nil, err
		}
		a.hosts[key] = newServer(h)
	}
	return a.hosts[key], nil
}

func (a *arena) measure(ctx context.Context, e *entrant, round int, gate *diskGate) (string, error) {
	busyDisk, err := gate.await(ctx)
	if err != nil {
		return "", err
	}
	s, err := e.turn(ctx, round)
	if err != nil {
		return "", err
	}
	s.BusyDisk = busyDisk
	a.samples = append(a.samples, s)
	return s.brief(), nil
}

// newName returns a name for a topic or a group that has not been used in this run.
func (a *arena) newName() string {
	a.names++
	return fmt.Sprint("bench", a.names)
}

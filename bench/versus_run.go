package bench

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/bench/internal/jvmpeer"
)

// clientGCPercent keeps the small heap of this process from making garbage collection more frequent than it is in an
// application. It applies to every Go client.
const clientGCPercent = 400

// arena runs the Versus workload: row by row, with the systems taking turns in each round.
type arena struct {
	// r measures and takes profiles. Its Duration is that of the workload.
	r       *runner
	systems []*system
	hosts   map[hostKey]*host
	// broken are the hosts that did not start.
	broken map[hostKey]bool
	// java runs from its first row to its last.
	java    *javaProducer
	names   int
	samples []Sample
	errs    []error
}

// javaProducer is the client of the systems whose names end in viaJava.
type javaProducer struct {
	*jvmpeer.Producer
	// warm records the warm-up for each codec.
	warm map[string]warmup
}

// runVersus measures every selected row. A system that fails skips the rest of its row and is reported at the end.
// The next row gets a new broker in its place.
func (r *runner) runVersus(ctx context.Context) ([]Sample, error) {
	defer debug.SetGCPercent(debug.SetGCPercent(clientGCPercent))
	cfg := *r.cfg
	cfg.Duration, cfg.Warmup = cfg.Versus.Duration, cfg.Versus.Duration/8
	a := &arena{r: &runner{cfg: &cfg, dir: r.dir, log: r.log}, hosts: map[hostKey]*host{}, broken: map[hostKey]bool{}}
	for _, s := range cfg.versusSystems() {
		if _, err := cfg.install(s.name); err == nil {
			a.systems = append(a.systems, s)
		}
	}
	rows := slices.DeleteFunc(versusRows(), func(r *row) bool { return !slices.Contains(cfg.Versus.Rows, r.name) })
	for i := 0; i < len(rows) && ctx.Err() == nil; i++ {
		a.runRow(ctx, rows[i])
		a.stopHostsExcept(rows[i+1:])
		if cfg.Checkpoint != nil {
			cfg.Checkpoint(a.samples)
		}
	}
	a.stopHostsExcept(nil)
	r.profiles = append(r.profiles, a.r.profiles...)
	return a.samples, errors.Join(append(a.errs, ctx.Err())...)
}

func (a *arena) systemsOf(r *row) []*system {
	return slices.DeleteFunc(slices.Clone(a.systems), func(s *system) bool {
		return !slices.Contains(r.systems, s.name) && !slices.Contains(r.others, s.name)
	})
}

func (r *row) hostOf(s *system) hostKey { return hostKey{s.broker, max(r.nodes, 1)} }

func (a *arena) stopHostsExcept(rows []*row) {
	needed, needsJava := map[hostKey]bool{}, false
	for _, r := range rows {
		for _, s := range a.systemsOf(r) {
			needed[r.hostOf(s)] = true
			needsJava = needsJava || strings.HasSuffix(s.name, viaJava)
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

func (a *arena) runRow(ctx context.Context, r *row) {
	var entrants []*entrant
	for _, s := range a.systemsOf(r) {
		e := &entrant{row: r, system: s, r: a.r, newName: a.newName}
		if a.attempt(ctx, e, "warm-up", func() (string, error) { return a.prepare(ctx, e) }) {
			entrants = append(entrants, e)
		}
	}
	running, rounds := slices.Clone(entrants), a.r.cfg.Versus.Rounds
	for round := 1; round <= rounds && len(running) > 0; round++ {
		running = slices.DeleteFunc(running, func(e *entrant) bool {
			if !everyoneRuns(round, rounds) && !slices.Contains(r.systems, e.system.name) {
				return false
			}
			step := fmt.Sprintf("round %d/%d", round, rounds)
			return !a.attempt(ctx, e, step, func() (string, error) { return a.measure(ctx, e, round) })
		})
		if len(running) > 1 { // another system goes first
			running = append(running[1:], running[0])
		}
	}
	removed := map[string]bool{}
	for _, e := range entrants {
		if e.kept != nil && !removed[e.kept.Topic.Name] && !e.host.failed && ctx.Err() == nil {
			removed[e.kept.Topic.Name] = true
			err := e.host.use(ctx, func(ctx context.Context) error { return e.remove(ctx, e.kept.Topic) })
			a.errs = append(a.errs, err)
		}
	}
}

// everyoneRuns reports whether a round includes a row's other systems: every other round does, and at least minRounds.
func everyoneRuns(round, rounds int) bool {
	return round%2 == 1 || rounds < 2*minRounds-1 && round <= minRounds
}

// attempt logs one step of an entrant, and reports whether it succeeded.
func (a *arena) attempt(ctx context.Context, e *entrant, step string, fn func() (string, error)) bool {
	if ctx.Err() != nil {
		return false
	}
	fmt.Fprintf(a.r.log, "%s  %s  %s ... ", e.row.name, step, e.system.name)
	began := now()
	outcome, err := fn()
	if err != nil {
		fmt.Fprintln(a.r.log, err)
		if !errors.Is(err, errSkipped) && ctx.Err() == nil {
			a.errs = append(a.errs, fmt.Errorf("%s, %s, %s: %w", e.row.name, e.system.name, step, err))
			if e.host != nil {
				e.host.failed = true
			}
		}
		return false
	}
	fmt.Fprintf(a.r.log, "%s  (took %.1f s)\n", outcome, float64(now()-began)/1e9)
	return true
}

// prepare starts the entrant's broker unless it runs, and warms it up.
func (a *arena) prepare(ctx context.Context, e *entrant) (outcome string, err error) {
	key := e.row.hostOf(e.system)
	if a.broken[key] {
		return "", fmt.Errorf("%w: the broker did not start", errSkipped)
	}
	if e.host = a.hosts[key]; e.host == nil {
		if e.host, err = startHost(ctx, a.r.cfg, key, filepath.Join(a.r.dir, key.String())); err != nil {
			a.broken[key] = true
			return "", err
		}
		a.hosts[key] = e.host
	}
	e.client = e.system.client(e.host, e.row)
	err = e.host.use(ctx, func(ctx context.Context) error {
		if strings.HasSuffix(e.system.name, viaJava) {
			if err := a.startJava(); err != nil {
				return err
			}
			e.java, e.client = a.java, a.java.Client(e.host.kafkaAddr, e.client)
		}
		return e.warmUp(ctx)
	})
	return e.warmup.String(), err
}

func (a *arena) startJava() error {
	if a.java != nil {
		return nil
	}
	p, err := jvmpeer.StartProducer(jvmpeer.Options{Dir: filepath.Join(a.r.dir, "java"),
		Log: filepath.Join(a.r.cfg.Out, "java-producer.log"), HeapMiB: 512})
	if err == nil {
		a.java = &javaProducer{p, map[string]warmup{}}
	}
	return err
}

func (a *arena) measure(ctx context.Context, e *entrant, round int) (string, error) {
	s := Sample{Workload: Versus, Variant: e.row.name, System: e.system.name, Durable: e.system.durable,
		Size: e.row.job.Size, Round: round, Rate: e.row.job.Rate}
	if err := e.host.use(ctx, func(ctx context.Context) error { return e.row.trial(ctx, e, &s) }); err != nil {
		return "", err
	}
	s.WarmupSeconds, s.Unsteady = e.warmup.took.Seconds(), e.warmup.unsteady
	a.samples = append(a.samples, s)
	return s.brief(), nil
}

// newName returns a name for a topic or a group that has not been used in this run.
func (a *arena) newName() string {
	a.names++
	return fmt.Sprint("bench", a.names)
}

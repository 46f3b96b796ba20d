package bench

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/bench/internal/delayline"
	"github.com/mortarmq/mortarmq/bench/internal/jvmpeer"
)

// clientGCPercent keeps the small heap of this process from making garbage collection more frequent than it is in an
// application. It applies to every Go client.
const clientGCPercent = 400

// arena runs the Versus workload: row by row, with the systems taking turns in each round.
type arena struct {
	// r measures and takes profiles. Its Duration is the length of a turn in the present row.
	r     *runner
	hosts map[hostKey]*host
	// broken are the hosts that did not start.
	broken map[hostKey]bool
	// java runs from its first row to its last.
	java  *javaProducer
	names int
	// progress starts each line of the log.
	progress string
	samples  []Sample
	errs     []error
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
	cfg.Profile = false // profiles have turns of their own
	a := &arena{r: &runner{cfg: &cfg, dir: r.dir, log: r.log}, hosts: map[hostKey]*host{}, broken: map[hostKey]bool{}}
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
			a.runRow(ctx, steps[i], r.cfg.Profile)
		}
		a.stopHostsExcept(steps[i+1:])
		if cfg.Checkpoint != nil {
			cfg.Checkpoint(a.samples)
		}
	}
	a.stopHostsExcept(nil)
	r.profiles = append(r.profiles, a.r.profiles...)
	return a.samples, errors.Join(append(a.errs, ctx.Err())...)
}

// beyondSaturation reports whether mortard was overloaded by a lower rate, or is slower than this one even in batches.
func beyondSaturation(list []*group, rate float64) bool {
	return slices.ContainsFunc(list, func(g *group) bool {
		return (g.system == mortardName && g.overloaded()) ||
			(g.system == batchSystem && g.variant == largeRow && g.spread(msgsPerSec).median < rate)
	})
}

func (r *row) hostOf(s *system) hostKey {
	return hostKey{s.broker, max(r.nodes, 1), r.peerRoundTrip, r.fault != nil, r.links}
}

func (a *arena) stopHostsExcept(steps []step) {
	needed, needsJava := map[hostKey]bool{}, false
	for _, st := range steps {
		for _, name := range st.entrants {
			needed[st.hostOf(systemNamed(name))] = true
			needsJava = needsJava || strings.HasSuffix(name, viaJava)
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

func (a *arena) runRow(ctx context.Context, st step, profile bool) {
	a.r.cfg.Duration, a.r.cfg.Warmup = st.length, min(st.length/8, time.Second)
	var entrants []*entrant
	for _, name := range st.entrants {
		e := &entrant{row: st.row, system: systemNamed(name), r: a.r, newName: a.newName}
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
		if profile && e.host.mortard != nil && e.row.job.Kind != "" && e.row.fault == nil {
			a.attempt(ctx, e, "profile", func() (string, error) { return a.profile(ctx, e) })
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

// diskGate returns the gate before each turn of a row. It is off unless the row measures latency.
func (a *arena) diskGate(r *row) *diskGate {
	var limit time.Duration
	if r.measuresLatency() || r.name == quietRow {
		limit = a.r.cfg.Versus.WarmupLimit / 6
	}
	return newDiskGate(a.r.dir, limit)
}

// attempt logs one step of an entrant, and reports whether it succeeded.
func (a *arena) attempt(ctx context.Context, e *entrant, step string, fn func() (string, error)) bool {
	if ctx.Err() != nil {
		return false
	}
	fmt.Fprintf(a.r.log, "%s  %s  %s ... ", a.progress, step, e.system.name)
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
	e.host = a.hosts[key]
	if e.host == nil {
		e.host, err = startHost(ctx, a.r.cfg, key, filepath.Join(a.r.dir, key.String()))
		if err != nil {
			a.broken[key] = true
			return "", err
		}
		a.hosts[key] = e.host
	}
	viaKafka := e.system.name == releaseFranzSystem || e.system.name == releaseJavaSystem
	if viaKafka && e.host.kafkaAddr == "" {
		return "", fmt.Errorf("%w: the base has no Kafka listener", errSkipped)
	}
	if e.row.remote && e.host.line == nil {
		e.host.line, err = delayline.Open(remoteRoundTrip)
		if err != nil {
			return "", err
		}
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

// turn runs the entrant's trial once.
func (e *entrant) turn(ctx context.Context, round int) (Sample, error) {
	s := Sample{Workload: Versus, Variant: e.row.name, System: e.system.name, Durable: e.system.durable,
		Size: e.row.job.Size, Round: round, Rate: e.row.job.Rate}
	err := e.host.use(ctx, func(ctx context.Context) error { return e.row.trial(ctx, e, &s) })
	return s, err
}

// profile runs one more turn with the profilers on. They slow the broker down, so its figures are dropped.
func (a *arena) profile(ctx context.Context, e *entrant) (string, error) {
	cfg := a.r.cfg
	defer func(length time.Duration) { cfg.Profile, cfg.Duration = false, length }(cfg.Duration)
	cfg.Profile, cfg.Duration = true, min(cfg.Duration, 4*time.Second)
	_, err := e.turn(ctx, 1)
	return "done", err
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
	s.WarmupSeconds, s.Unsteady = e.warmup.took.Seconds(), s.Unsteady || e.warmup.unsteady
	a.samples = append(a.samples, s)
	return s.brief(), nil
}

// newName returns a name for a topic or a group that has not been used in this run.
func (a *arena) newName() string {
	a.names++
	return fmt.Sprint("bench", a.names)
}

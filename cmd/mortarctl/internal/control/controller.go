package control

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"math"
	"math/rand/v2"
	"sync"
	"time"
)

const (
	// probeInterval is how often a syncer checks its group and retries refused routes while the registry does not change.
	probeInterval = time.Second
	// maxStepsPerWrite keeps a write within etcd's default limits of 128 operations and 1.5 MiB, even with the largest routes.
	maxStepsPerWrite = 8
)

// Controller reconciles the brokers with the registry. Only the elected one may run.
type Controller struct {
	Store Store
	Dial  func(context.Context, Group) (Broker, error)
	Log   *slog.Logger
	// Observer may be nil.
	Observer Observer
	// Definitions, if not nil, follows the registry. Run does not stop it.
	Definitions *Definitions
}

// Observer follows a running controller. Its methods are called concurrently, never after Run has returned, and must not block.
type Observer interface {
	// RegistryChanged gets each registry that the controller works from. It may keep r but not change it.
	RegistryChanged(r *Registry)
	// GroupFailed reports a failed attempt to check or update a replica group.
	GroupFailed(name string)
}

// worker is the goroutine of one syncer.
type worker struct {
	registry chan *Registry // holds the newest one that the syncer has not taken
	stop     context.CancelFunc
}

// Run reconciles until ctx ends or the store fails, which includes losing the election.
func (c *Controller) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	workers, views, reports := map[string]*worker{}, map[string]*view{}, make(chan *view)
	r, err := Read(ctx, c.Store)
	for err == nil {
		if c.Observer != nil {
			c.Observer.RegistryChanged(r)
		}
		if c.Definitions != nil {
			c.Definitions.Follow(r)
		}
		for name, w := range workers {
			if _, ok := r.Groups[name]; !ok {
				w.stop()
				delete(workers, name)
				delete(views, name)
			}
		}
		for name := range r.Groups {
			if workers[name] == nil {
				ctx, stop := context.WithCancel(ctx)
				w := &worker{make(chan *Registry, 1), stop}
				workers[name] = w
				wg.Go(func() { c.sync(ctx, name, w.registry, reports) })
			}
			workers[name].update(r)
		}
		r, err = c.advance(ctx, r, views, reports)
	}
	return err
}

func (w *worker) update(r *Registry) {
	select {
	case <-w.registry:
	default:
	}
	w.registry <- r
}

// advance collects views until the registry changes, by this controller's plan or by an operator, and returns the new registry.
func (c *Controller) advance(ctx context.Context, r *Registry, views map[string]*view, reports <-chan *view) (*Registry, error) {
	waitCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	changed := make(chan error, 1)
	go func() { changed <- c.Store.Wait(waitCtx, r.Revision) }()
	for {
		if steps := plan(r, views, newRouteID); len(steps) > 0 {
			return c.apply(ctx, r, steps)
		}
		select {
		case err := <-changed:
			if err != nil {
				return nil, err
			}
			return Read(ctx, c.Store)
		case v := <-reports:
			if _, ok := r.Groups[v.group.Name]; ok {
				views[v.group.Name] = v
			}
		}
	}
}

// apply commits the first steps of a plan and returns the registry to continue from.
func (c *Controller) apply(ctx context.Context, r *Registry, steps []step) (*Registry, error) {
	steps = steps[:min(len(steps), maxStepsPerWrite)]
	change := Change{}
	for _, s := range steps {
		maps.Copy(change, s.change)
	}
	next, err := commit(ctx, c.Store, r, change)
	if errors.Is(err, ErrConflict) {
		return Read(ctx, c.Store)
	}
	if err != nil {
		return nil, err
	}
	for _, s := range steps {
		if s.event != "" {
			c.Log.With(s.attrs...).Log(ctx, s.level, s.message, s.event.Attr())
		}
	}
	return next, nil
}

// sync runs the syncer of one group, and reports each view that has news.
func (c *Controller) sync(ctx context.Context, name string, registries <-chan *Registry, reports chan<- *view) {
	s := &syncer{dial: c.Dial, definitions: c.Definitions}
	defer s.disconnect()
	var r *Registry
	var probe <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case r = <-registries:
		case <-probe:
		}
		before := s.last
		v := s.pass(ctx, r, r.Groups[name])
		if ctx.Err() != nil {
			return
		}
		if v.down != nil && c.Observer != nil {
			c.Observer.GroupFailed(name)
		}
		if !v.repeats(before) {
			select {
			case reports <- v:
			case <-ctx.Done():
			}
		}
		probe = time.After(probeInterval)
	}
}

func newRouteID() uint64 { return 1 + rand.Uint64N(math.MaxUint64) }

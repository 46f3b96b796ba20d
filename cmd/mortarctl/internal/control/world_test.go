package control

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/protocol"
)

var errUnreachable = errors.New("unreachable")

// memStore is a Store in memory.
type memStore struct {
	mu       sync.Mutex
	revision int64
	records  map[string][]byte
	changed  chan struct{}
}

func newMemStore() *memStore {
	return &memStore{records: map[string][]byte{}, changed: make(chan struct{})}
}

func (m *memStore) Read(context.Context) (int64, map[string][]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.revision, maps.Clone(m.records), nil
}

func (m *memStore) Write(_ context.Context, revision int64, writes map[string][]byte) (int64, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if revision != m.revision {
		return 0, ErrConflict
	}
	maps.Copy(m.records, writes)
	maps.DeleteFunc(m.records, func(_ string, value []byte) bool { return value == nil })
	m.revision++
	close(m.changed)
	m.changed = make(chan struct{})
	return m.revision, nil
}

func (m *memStore) Wait(ctx context.Context, revision int64) error {
	m.mu.Lock()
	current, changed := m.revision, m.changed
	m.mu.Unlock()
	if current != revision {
		return nil
	}
	select {
	case <-changed:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// fakeGroup is a replica group without a network. It decides on routes with the broker's own metadata code.
type fakeGroup struct {
	Group
	mu    sync.Mutex
	state *metadata.State
	down  bool
	full  bool // it refuses to create shares
	// kafka is what it reports beside its stored state. Without it, the group has no Kafka listener.
	kafka *kafkahome.Status
	// created and deleted count the local topics by name.
	created, deleted map[string]int
	// extended describes the last call of ExtendKafkaGroups.
	extended string
}

func newFakeGroup(name string, id byte) *fakeGroup {
	g := &fakeGroup{Group: Group{Name: name, ClusterID: ClusterID{id}, Addrs: []string{name + ":7188"}},
		state: metadata.NewState(), created: map[string]int{}, deleted: map[string]int{}}
	g.apply(&metadata.FeatureLevel{Level: uint16(feature.Newest)})
	return g
}

func (g *fakeGroup) apply(m metadata.Mutation) {
	if err := g.state.Apply(g.state.MutationID()+1, 1, m); err != nil {
		panic(err)
	}
}

func (g *fakeGroup) createPlain(name string) {
	g.apply(&metadata.TopicCreated{Topic: g.state.LastTopic() + 1, Partitions: 1, Name: name})
}

func (g *fakeGroup) deletePlain(name string) {
	g.apply(&metadata.TopicDeleted{Topic: g.state.TopicByName(name).ID})
}

func (g *fakeGroup) setRoute(r protocol.TopicRoute, settings []byte) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	next, err := g.state.PlanRoute(&r, g.ClusterID)
	if next == nil {
		return err
	}
	m := &metadata.RouteChanged{Route: *next, Owner: metadata.RouteOwner(g.ClusterID)}
	switch local := g.state.TopicByName(r.Topic); {
	case local == nil && next.Local != metadata.NoShare:
		if g.full {
			return fmt.Errorf("no room: %w", protocol.CodeInvalidRoute)
		}
		share := &metadata.TopicCreated{Topic: g.state.LastTopic() + 1, Partitions: r.Shares[next.Local].Partitions, Name: r.Topic}
		if len(settings) > 0 {
			share.Settings, err = metadata.ParseTopicSettings(settings)
			if err != nil {
				return err
			}
		}
		m.Share = share
		g.created[r.Topic]++
	case local != nil && next.Local == metadata.NoShare:
		m.Share = &metadata.TopicDeleted{Topic: local.ID}
		g.deleted[r.Topic]++
	}
	g.apply(m)
	return nil
}

func (g *fakeGroup) routes() (routes []protocol.TopicRoute) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, r := range g.state.Routes() {
		routes = append(routes, r.Clone())
	}
	return routes
}

// link is a connection to a fakeGroup.
type link struct {
	w *world
	g *fakeGroup
}

func (l link) Close() error { return nil }

func (l link) Ping(context.Context) error {
	if l.g.down {
		return errUnreachable
	}
	return nil
}

func (l link) Routes(ctx context.Context) ([]protocol.TopicRoute, error) {
	return l.g.routes(), l.Ping(ctx)
}

func (l link) SetRoute(ctx context.Context, r protocol.TopicRoute, settings []byte) error {
	if err := l.Ping(ctx); err != nil {
		return err
	}
	return l.w.effect(func() error { return l.g.setRoute(r, settings) })
}

// world runs a controller one step at a time, in one goroutine.
type world struct {
	t      *testing.T
	store  *memStore
	groups map[string]*fakeGroup

	syncers map[string]*syncer
	views   map[string]*view

	// killIn, if positive, counts down the controller's writes to etcd and to brokers. The controller dies at the last one, before it
	// learns the outcome. If late is set, that write arrives only when the next controller has finished.
	killIn  int
	late    bool
	dead    bool
	delayed func() error
}

func newWorld(t *testing.T, names ...string) *world {
	w := &world{t: t, store: newMemStore(), groups: map[string]*fakeGroup{}}
	w.restart()
	for _, name := range names {
		w.add(name)
	}
	return w
}

// restart replaces the controller by one that knows nothing.
func (w *world) restart() {
	w.syncers, w.views, w.dead = map[string]*syncer{}, map[string]*view{}, false
}

func (w *world) dial(_ context.Context, g Group) (Broker, error) {
	if f := w.groups[g.Name]; !f.down && f.ClusterID == g.ClusterID && slices.Equal(f.Addrs, g.Addrs) {
		return link{w, f}, nil
	}
	return nil, errUnreachable
}

func (w *world) effect(write func() error) error {
	if w.dead {
		return errUnreachable
	}
	if w.killIn == 0 {
		return write()
	}
	w.killIn--
	if w.killIn > 0 {
		return write()
	}
	w.dead = true
	if w.late {
		w.delayed = write
	} else {
		_ = write()
	}
	return errUnreachable
}

func (w *world) registry() *Registry {
	w.t.Helper()
	r, err := Read(w.t.Context(), w.store)
	if err != nil {
		w.t.Fatal(err)
	}
	return r
}

// step runs every syncer once and commits one plan. It reports whether there was anything to do.
func (w *world) step() bool {
	ctx, r := w.t.Context(), w.registry()
	for _, name := range sortedKeys(r.Groups) {
		if w.syncers[name] == nil {
			w.syncers[name] = &syncer{dial: w.dial}
		}
		w.views[name] = w.syncers[name].pass(ctx, r, r.Groups[name])
		w.checkActiveRoutes()
	}
	steps := plan(r, w.views, newRouteID)
	if len(steps) > 0 {
		c := &Controller{Store: w.store, Log: slog.New(slog.DiscardHandler)}
		if err := w.effect(func() error { _, err := c.apply(ctx, r, steps); return err }); err != nil && !w.dead {
			w.t.Fatal(err)
		}
	}
	if w.dead {
		w.restart()
		return true
	}
	return len(steps) > 0
}

// checkActiveRoutes checks that no group tells clients of a share that was never created.
func (w *world) checkActiveRoutes() {
	for _, g := range w.groups {
		for _, r := range g.routes() {
			for _, s := range r.Shares {
				if holder := w.groups[s.Group]; r.State == protocol.RouteActive && s.ClusterID == holder.ClusterID && holder.created[r.Topic] == 0 {
					w.t.Fatalf("%s has the active route of %s, but %s has no share", g.Name, r.Topic, s.Group)
				}
			}
		}
	}
}

// settle runs the controller until it has nothing to do.
func (w *world) settle() {
	w.t.Helper()
	for range 200 {
		if w.step() {
			continue
		}
		if w.delayed == nil {
			return
		}
		_ = w.delayed()
		w.delayed = nil
		w.restart() // stands for the next listing of the routes
	}
	w.t.Fatal("the controller does not come to rest")
}

func (w *world) try(edit func(*Registry) (Change, error)) error {
	return Update(w.t.Context(), w.store, edit)
}

func (w *world) request(edit func(*Registry) (Change, error)) {
	w.t.Helper()
	if err := w.try(edit); err != nil {
		w.t.Fatal(err)
	}
	w.settle()
}

func (w *world) group(name string) *fakeGroup {
	if w.groups[name] == nil {
		w.groups[name] = newFakeGroup(name, byte(len(w.groups)+1))
	}
	return w.groups[name]
}

func (w *world) add(name string) {
	w.t.Helper()
	g := w.group(name)
	w.request(func(r *Registry) (Change, error) { return r.AddGroup(g.Group, g.routes()) })
}

func (w *world) create(name string, p Placement) {
	w.t.Helper()
	w.request(func(r *Registry) (Change, error) { return r.CreateTopic(Topic{Name: name, Placement: p}) })
}

func indexed(*Topic) ([]byte, error) { return []byte(`{"index":true}`), nil }

func (w *world) extend(name, group string) {
	w.t.Helper()
	w.request(func(r *Registry) (Change, error) { return r.ExtendTopic(name, group, 0, indexed) })
}

func (w *world) delete(name string, force bool) {
	w.t.Helper()
	w.request(func(r *Registry) (Change, error) { return r.DeleteTopic(name, force), nil })
}

func (w *world) setDown(name string, down bool) {
	w.t.Helper()
	w.groups[name].down = down
	w.settle()
}

// want checks a topic's state and shares, such as "active a:2 b:2", and that every registered group that is up has its route.
// except names groups that must not have it.
func (w *world) want(name, want string, except ...string) {
	w.t.Helper()
	r := w.registry()
	topic, ok := r.Topics[name]
	got := "absent"
	if ok {
		got = topic.State()
	}
	for _, s := range topic.Shares() {
		got += fmt.Sprintf(" %s:%d", s.Group, s.Partitions)
	}
	if got != want || (strings.HasPrefix(want, "active") && !topic.Announced) {
		w.t.Fatalf("topic %s is %q, want %q: %+v", name, got, want, topic)
	}
	for group := range r.Groups {
		g := w.groups[group]
		held := g.state.Routes().Find(name)
		has := held != nil && (topic.Route == nil || held.Equal(&topic.Route.TopicRoute))
		if !g.down && has != (topic.Route != nil && !slices.Contains(except, group)) {
			w.t.Fatalf("group %s has the route %+v, and the registry %+v", group, held, topic.Route)
		}
	}
}

func (w *world) wantNothingDeleted() {
	w.t.Helper()
	for name, g := range w.groups {
		if len(g.deleted) > 0 {
			w.t.Fatalf("group %s deleted %v", name, g.deleted)
		}
	}
}

func wantText(t *testing.T, got any, part string) {
	t.Helper()
	if !strings.Contains(fmt.Sprint(got), part) {
		t.Fatalf("got %v, want a mention of %q", got, part)
	}
}

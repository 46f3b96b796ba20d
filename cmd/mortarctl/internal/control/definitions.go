package control

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/internal/definition"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/netdial"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// compareInterval is how often each replica group's definitions are compared with their authorities'.
	compareInterval = 500 * time.Millisecond
	// lagReportDelay is how long a share may differ before that is reported. Every change makes it differ for a moment.
	lagReportDelay = 3 * time.Second
)

// DefinitionConn is a connection to one replica group.
type DefinitionConn interface {
	definition.Share
	Close() error
}

// Definitions keeps the shares of every spread topic in line with the topic's definition; see package definition. It
// stores nothing and needs no election, so it goes on with the last registry while etcd is away.
type Definitions struct {
	dial func(context.Context, Group) (DefinitionConn, error)
	log  *slog.Logger

	mu       sync.Mutex
	registry *Registry
	keepers  map[string]*keeper
	running  sync.WaitGroup
}

// NewDefinitions returns Definitions that are idle until Follow is called.
func NewDefinitions(dial func(context.Context, Group) (DefinitionConn, error), log *slog.Logger) *Definitions {
	return &Definitions{dial: dial, log: log, keepers: map[string]*keeper{}}
}

// Follow makes r the registry to work from.
func (d *Definitions) Follow(r *Registry) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.registry = r
	maps.DeleteFunc(d.keepers, func(name string, k *keeper) bool {
		g := r.Groups[name]
		gone := g.ClusterID != k.group.ClusterID || !slices.Equal(g.Addrs, k.group.Addrs)
		if gone {
			k.stop()
		}
		return gone
	})
	for name, g := range r.Groups {
		if d.keepers[name] == nil {
			ctx, stop := context.WithCancel(context.Background())
			k := &keeper{all: d, group: g, stop: stop, conn: make(chan DefinitionConn, 1)}
			k.conn <- nil
			d.keepers[name] = k
			d.running.Go(func() { k.run(ctx) })
		}
	}
}

// Stop ends all work until the next Follow, which must not run concurrently.
func (d *Definitions) Stop() {
	d.Follow(new(Registry))
	d.running.Wait()
}

// holders returns the keeper of each share of a route. It is nil where no registered cluster holds the share, because
// the token goes only to registered addresses.
func (d *Definitions) holders(r *Route) []*keeper {
	d.mu.Lock()
	defer d.mu.Unlock()
	list := make([]*keeper, len(r.Shares))
	for i, s := range r.Shares {
		if k := d.keepers[s.Group]; k != nil && k.group.ClusterID == s.ClusterID {
			list[i] = k
		}
	}
	return list
}

// converge brings one share of a route in line. For the first share, that is to make it the authority.
func (d *Definitions) converge(ctx context.Context, r *Route, share int) error {
	ctx, cancel := netdial.WithTimeout(ctx, requestTimeout)
	defer cancel()
	var shares []definition.Share
	for i, k := range d.holders(r) {
		switch {
		case share != 0 && i != 0 && i != share:
		case k == nil:
			return fmt.Errorf("replica group %q is not registered as the holder of its share", r.Shares[i].Group)
		default:
			shares = append(shares, k)
		}
	}
	if share == 0 {
		appointed, err := definition.Appoint(ctx, &r.TopicRoute, shares)
		if appointed {
			d.log.Info("the topic's first share is the authority for its definition",
				logevent.ControlAuthorityAppointed.Attr(), "topic", r.Topic, "group", r.Shares[0].Group)
		}
		return err
	}
	changed, err := definition.Converge(ctx, &r.TopicRoute, shares[0], shares[1])
	if changed {
		d.log.Info("share received its topic's definition", logevent.ControlShareConverged.Attr(),
			"topic", r.Topic, "group", r.Shares[share].Group)
	}
	return err
}

// define gives a new topic its definition. If that fails, the keepers go on trying.
func (d *Definitions) define(ctx context.Context, r *Route) {
	for share := range r.Shares {
		if d.converge(ctx, r, share) != nil {
			return
		}
	}
}

// lagging describes the shares of a replica group that have differed from their topic's first share for a while.
func (d *Definitions) lagging(group string) []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	if k := d.keepers[group]; k != nil {
		return k.lagging
	}
	return nil
}

// keeper looks after the shares of one replica group, so that a group that is down delays no other.
type keeper struct {
	all   *Definitions
	group Group
	stop  context.CancelFunc
	// conn holds the connection, or nil, except while it is being replaced. It is closed with the keeper.
	conn chan DefinitionConn
	// since has, for each topic whose share lags, when that began. Only run uses it.
	since map[string]time.Time

	// These are guarded by all.mu and replaced as a whole. shares is the last known state while the group is down.
	shares  map[string]definition.Status
	down    bool
	lagging []string
}

// ShareDefinition implements definition.Share. It connects if necessary.
func (k *keeper) ShareDefinition(ctx context.Context, m protocol.Definition) ([]byte, error) {
	conn, err := k.connect(ctx)
	var result []byte
	if err == nil {
		result, err = conn.ShareDefinition(ctx, m)
	}
	if err != nil {
		return nil, fmt.Errorf("replica group %q: %w", k.group.Name, err)
	}
	return result, nil
}

func (k *keeper) connect(ctx context.Context) (DefinitionConn, error) {
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case conn, open := <-k.conn:
		if !open {
			return nil, errors.New("its registration has changed")
		}
		var err error
		if conn == nil {
			if conn, err = k.all.dial(ctx, k.group); err != nil {
				conn = nil
			}
		}
		k.conn <- conn
		return conn, err
	}
}

func (k *keeper) run(ctx context.Context) {
	for {
		k.pass(ctx)
		select {
		case <-time.After(compareInterval):
		case <-ctx.Done():
			if conn := <-k.conn; conn != nil {
				conn.Close()
			}
			close(k.conn)
			return
		}
	}
}

// list refreshes what is known of the group's shares, and returns the registry.
func (k *keeper) list(ctx context.Context) *Registry {
	ctx, cancel := netdial.WithTimeout(ctx, requestTimeout)
	defer cancel()
	list, err := definition.List(ctx, k)
	if err != nil { // the next connection reads the credentials again
		if conn := <-k.conn; conn != nil {
			conn.Close()
		}
		k.conn <- nil
	}
	k.all.mu.Lock()
	defer k.all.mu.Unlock()
	k.down = err != nil
	if !k.down {
		k.shares = make(map[string]definition.Status, len(list))
		for _, s := range list {
			k.shares[s.Topic] = s
		}
	}
	return k.all.registry
}

// status returns what is known of the group's share of a route, and whether that is current. k may be nil.
func (k *keeper) status(r *Route) (s definition.Status, known, current bool) {
	if k == nil {
		return s, false, false
	}
	k.all.mu.Lock()
	defer k.all.mu.Unlock()
	s = k.shares[r.Topic]
	return s, s.Route == r.ID, s.Route == r.ID && !k.down
}

// pass compares each of the group's shares with its topic's first one, and repairs what differs.
func (k *keeper) pass(ctx context.Context) {
	r, since := k.list(ctx), map[string]time.Time{}
	var lagging []string
	for _, name := range sortedKeys(r.Topics) {
		t := r.Topics[name]
		if t.State() != protocol.RouteActive.String() || t.Route.ShareOf(k.group.ClusterID) < 0 || ctx.Err() != nil {
			continue
		}
		reason := k.repair(ctx, t.Route)
		if reason == "" {
			continue
		}
		if since[name] = k.since[name]; since[name].IsZero() {
			since[name] = time.Now()
		}
		if time.Since(since[name]) >= lagReportDelay {
			lagging = append(lagging, clip(fmt.Sprintf("topic %q: %s", name, reason)))
		}
	}
	k.all.mu.Lock()
	defer k.all.mu.Unlock()
	k.since, k.lagging = since, shorten(lagging)
}

// repair brings the group's share of a route in line if it needs that. It returns why the share lags, or "".
func (k *keeper) repair(ctx context.Context, r *Route) string {
	holders, index := k.all.holders(r), r.ShareOf(k.group.ClusterID)
	own, known, current := k.status(r)
	first, firstKnown, firstCurrent := holders[0].status(r)
	differs := firstKnown && own.Digest != first.Digest
	switch {
	case !known:
		return ""
	case index == 0:
		return k.appoint(ctx, r, holders, own)
	case !firstCurrent && (own.Waiting || differs):
		return fmt.Sprintf("its retention and settings wait for replica group %q, the topic's authority",
			r.Shares[0].Group)
	case differs && (!own.Storable || first.Role == definition.Independent):
		return fmt.Sprintf("its settings or consumer groups differ from those in replica group %q; they converge once "+
			"all the topic's groups are up and at feature level 3 ('mortarmq cluster finalize')", r.Shares[0].Group)
	case differs && !current:
		return "it gets the topic's current settings and consumer groups when it is back"
	case !current || !firstCurrent || !own.Storable || first.Role != definition.Authority:
		return ""
	case !differs && own.Version == first.Version && own.Role == definition.Follower && !own.Waiting:
		return ""
	}
	if err := k.all.converge(ctx, r, index); err != nil {
		return fmt.Sprintf("it has not received the topic's definition: %v", err)
	}
	return ""
}

// appoint is repair for a first share.
func (k *keeper) appoint(ctx context.Context, r *Route, holders []*keeper, own definition.Status) string {
	if own.Role == definition.Authority || !own.Storable {
		return ""
	}
	restored := own.Role == definition.Follower
	for i, holder := range holders {
		switch s, _, current := holder.status(r); {
		case !current && restored:
			return fmt.Sprintf("its settings and consumer groups cannot change until they are recovered from all "+
				"shares, including that of replica group %q", r.Shares[i].Group)
		case !restored && (!current || !s.Storable):
			return ""
		}
	}
	if err := k.all.converge(ctx, r, 0); err != nil {
		return fmt.Sprintf("it has not become the authority for the topic's definition: %v", err)
	}
	return ""
}

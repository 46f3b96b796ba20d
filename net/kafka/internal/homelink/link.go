// Package homelink connects the leaders of the replica groups that form one Kafka cluster; see package kafkahome.
//
// Each secondary's leader reports to the home's, and gets back who leads the other replica groups. While the home is
// silent, the secondaries report to each other. None of this is stored, and neither etcd nor the controller takes part.
// The link also carries the Kafka requests that a replica group cannot serve itself.
package homelink

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

const (
	reportInterval = 250 * time.Millisecond
	// silenceTimeout is how long a replica group may go unheard before it counts as leaderless. It outlasts a failover.
	silenceTimeout = 3 * time.Second
	// firstReportWait is how long a new leader waits to hear from the others before it responds without them.
	firstReportWait = time.Second
	// pollInterval paces the waits for a report.
	pollInterval = 20 * time.Millisecond
)

// Options configures a Link.
type Options struct {
	View func() engine.View
	// Nodes describes the nodes of this replica group, on its leader. own is its entry among the members.
	Nodes func(v *engine.View, own *kafkahome.Member) []Node
	// Dial connects to another member with the link's token. If it is nil, no other member can be reached.
	Dial func(context.Context, kafkahome.Member) (kafkahome.Conn, error)
	Log  *slog.Logger
}

// Link is one node's end of the link. Its methods are safe for concurrent use.
type Link struct {
	opts      Options
	table     groupTable
	extents   extentTable
	directory directoryCache
	pool      *connPool
	// lastNotLeading is when Run last saw this node not leading a member.
	lastNotLeading atomic.Pointer[time.Time]
	// lastHomeResponse is when the home last responded to a report, or nil.
	lastHomeResponse atomic.Pointer[time.Time]
	// lastReportErr is why the last report to the home failed, or nil.
	lastReportErr atomic.Pointer[error]
}

// New returns a Link that is idle until Run is called.
func New(o Options) *Link {
	if o.Dial == nil {
		o.Dial = func(context.Context, kafkahome.Member) (kafkahome.Conn, error) {
			return nil, errors.New("this listener has no way to other replica groups")
		}
	}
	l := &Link{opts: o, pool: &connPool{dial: o.Dial}}
	l.lastNotLeading.Store(new(time.Now()))
	return l
}

// term is a stretch of time in which this node leads a member, and the members stay the same.
type term struct {
	engine  *engine.Engine
	epoch   uint32
	version uint64
}

// membershipIfLeader returns the replica group's membership if this node leads it, and it is no restored copy.
// Otherwise it is nil.
func membershipIfLeader(v *engine.View) *kafkahome.State {
	if s := api.Membership(v); v.Writable && s.Includes(v.ClusterID) {
		return s
	}
	return nil
}

// Run sends the reports whenever this node leads a secondary, and logs who falls silent, until ctx ends.
func (l *Link) Run(ctx context.Context) {
	defer l.pool.close()
	var current term
	var silent []string
	stop := func() {}
	for ctxtime.Sleep(ctx, reportInterval) == nil {
		var next term
		v := l.opts.View()
		s := membershipIfLeader(&v)
		if s != nil {
			next = term{v.Engine, v.Epoch, s.Cluster.Version}
			silent = l.logSilenceChanges(silent, l.Silent(&v))
		} else {
			l.lastNotLeading.Store(new(time.Now()))
			l.extents.reset()
		}
		if next != current {
			stop()
			current, stop = next, l.startReports(ctx, s)
		}
	}
	stop()
}

// startReports starts the reporters of a secondary. stop ends them and waits for that. s may be nil.
func (l *Link) startReports(ctx context.Context, s *kafkahome.State) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	if s.IsSecondary() {
		for _, m := range s.Cluster.Members {
			if m.Group == s.Self {
				continue
			}
			r := &reporter{link: l, to: m}
			running.Go(func() { r.run(ctx) })
			if m.Slot == 0 {
				running.Go(func() { r.measureLoop(ctx) })
			}
		}
	}
	return func() {
		cancel()
		running.Wait()
	}
}

func (l *Link) logSilenceChanges(was, silent []string) []string {
	for _, name := range silent {
		if slices.Contains(was, name) {
			continue
		}
		attrs := []any{logevent.KafkaGroupSilent.Attr(), "replica_group", name}
		if err := l.lastReportErr.Load(); err != nil {
			attrs = append(attrs, "error", *err)
		}
		l.opts.Log.Warn("a replica group of the Kafka cluster is silent", attrs...)
	}
	for _, name := range was {
		if !slices.Contains(silent, name) {
			l.opts.Log.Info("a replica group of the Kafka cluster is no longer silent",
				logevent.KafkaGroupHeard.Attr(), "replica_group", name)
		}
	}
	return silent
}

// Silent names the other members that this node does not hear from. It is empty unless the node leads a member, and
// has done so for long enough to tell.
func (l *Link) Silent(v *engine.View) []string {
	if s := membershipIfLeader(v); s != nil && time.Since(*l.lastNotLeading.Load()) > silenceTimeout {
		return l.Unheard(v)
	}
	return nil
}

// Unheard names the other members without a recent report. Unlike Silent, it gives a new leader no grace period.
func (l *Link) Unheard(v *engine.View) (names []string) {
	s := api.Membership(v)
	if s == nil {
		return nil
	}
	heard := l.table.list(&s.Cluster, time.Now())
	for _, m := range s.Cluster.Members {
		live := slices.ContainsFunc(heard, func(g Group) bool { return g.Name == m.Group && !g.Silent() })
		if m.Slot == 0 {
			live = l.heardHomeWithin(silenceTimeout) // forwarding needs direct contact
		}
		if !live && m.Group != s.Self {
			names = append(names, m.Group)
		}
	}
	return names
}

func (l *Link) heardHomeWithin(d time.Duration) bool {
	at := l.lastHomeResponse.Load()
	return at != nil && time.Since(*at) <= d
}

// isNewLeader reports whether this node may have begun to lead too recently to have heard from the others.
func (l *Link) isNewLeader() bool {
	return time.Since(*l.lastNotLeading.Load()) < reportInterval+firstReportWait
}

// Layout returns who leads where, for the clients of the internal or the external port. Only a leader knows. A new one
// first waits a moment for reports, since a client that hears of a missing leader takes seconds to ask again.
func (l *Link) Layout(ctx context.Context, v *engine.View, external bool) Layout {
	s := membershipIfLeader(v)
	if s == nil {
		return Layout{}
	}
	for l.isNewLeader() && len(l.Unheard(v)) > 0 && ctxtime.Sleep(ctx, pollInterval) == nil {
	}
	return newLayout(&s.Cluster, l.knownGroups(v, s), external)
}

// knownGroups returns all that this leader knows of the members, itself included.
func (l *Link) knownGroups(v *engine.View, s *kafkahome.State) []Group {
	return append(l.table.list(&s.Cluster, time.Now()), l.describeOwnGroup(v, s))
}

// describeOwnGroup returns this leader's description of its replica group.
func (l *Link) describeOwnGroup(v *engine.View, s *kafkahome.State) Group {
	own := s.Own()
	g := Group{Name: own.Group, ClusterID: own.ClusterID, Epoch: v.Epoch + own.EpochBase(), Leader: int32(v.Leader)}
	g.Nodes = l.opts.Nodes(v, own)
	if len(g.Nodes) == 1 {
		g.Leader = g.Nodes[0].ID // View.Leader is 0 on a standalone broker, whatever its node_id
	}
	return g
}

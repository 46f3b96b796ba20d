// Package homelink connects the leaders of the replica groups that form one Kafka cluster; see package kafkahome.
//
// Each secondary's leader sends reports to the home's leader, whose response says who leads the other replica groups.
// While the home does not respond, the secondaries report to each other. The reports are not stored, and neither etcd
// nor the controller takes part. The link also carries the Kafka requests that a replica group cannot serve itself.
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
	// silenceTimeout is how long a replica group may go without reporting. After that it is called silent, and counts
	// as having no leader. The timeout is longer than a failover.
	silenceTimeout = 3 * time.Second
	// firstReportWait is how long a new leader waits for reports from the other replica groups. After that it serves
	// clients without them.
	firstReportWait = time.Second
	// pollInterval is how often a caller that waits for a report checks whether one has arrived.
	pollInterval = 20 * time.Millisecond
)

// Options configures a Link.
type Options struct {
	View func() engine.View
	// DescribeNodes describes the nodes of this replica group. It is called on the group's leader. own is the replica
	// group's entry in the list of members.
	DescribeNodes func(v *engine.View, own *kafkahome.Member) []Node
	// Dial connects to another replica group, and logs in with the token that the replica groups use among themselves.
	// If it is nil, no other replica group can be reached.
	Dial func(context.Context, kafkahome.Member) (kafkahome.Conn, error)
	Log  *slog.Logger
}

// Link exchanges reports and forwarded requests with the other replica groups of the Kafka cluster. Its methods are
// safe for concurrent use.
type Link struct {
	opts              Options
	replicaGroupTable replicaGroupTable
	extents           extentTable
	directoryCache    directoryCache
	pool              *connPool
	// lastNotLeadingAt is when Run last found that this node was not the leader of a member replica group.
	lastNotLeadingAt atomic.Pointer[time.Time]
	// lastHomeResponseAt is when the home last responded to a report, or nil.
	lastHomeResponseAt atomic.Pointer[time.Time]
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
	l.lastNotLeadingAt.Store(new(time.Now()))
	return l
}

// leadershipPeriod identifies a period in which this node leads a member replica group and the list of members does not
// change.
type leadershipPeriod struct {
	engine         *engine.Engine
	epoch          uint32
	membersVersion uint64
}

// membershipIfLeader returns the replica group's membership if this node is its leader. It returns nil on a follower,
// outside a Kafka cluster, and in a restored copy of a member.
func membershipIfLeader(v *engine.View) *kafkahome.State {
	if s := api.KafkaClusterMembership(v); v.Writable && s.Includes(v.ClusterID) {
		return s
	}
	return nil
}

// Run sends reports whenever this node leads a secondary, and logs the replica groups that become silent or are heard
// from again. It returns when ctx ends.
func (l *Link) Run(ctx context.Context) {
	defer l.pool.close()
	var current leadershipPeriod
	var silent []string
	stop := func() {}
	for ctxtime.Sleep(ctx, reportInterval) == nil {
		var next leadershipPeriod
		v := l.opts.View()
		s := membershipIfLeader(&v)
		if s != nil {
			next = leadershipPeriod{v.Engine, v.Epoch, s.Cluster.Version}
			silent = l.logSilenceChanges(silent, l.SilentMembers(&v))
		} else {
			l.lastNotLeadingAt.Store(new(time.Now()))
			l.extents.reset()
		}
		if next != current {
			stop()
			current, stop = next, l.startReports(ctx, s)
		}
	}
	stop()
}

// startReports starts a reporter for each other replica group if this one is a secondary. s is this replica group's
// membership, or nil. The returned function stops the reporters and waits for them to exit.
func (l *Link) startReports(ctx context.Context, s *kafkahome.State) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	if s.IsSecondary() {
		for _, m := range s.Cluster.Members {
			if m.Group == s.Self {
				continue
			}
			r := &reporter{link: l, recipient: m}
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

// logSilenceChanges logs the replica groups that have stopped or resumed reporting. The parameters are the previous and
// the current list of silent replica groups. It returns the current list.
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

// SilentMembers returns the names of the other members without a recent report. It returns nil unless this node has
// been the leader of a member for longer than silenceTimeout.
func (l *Link) SilentMembers(v *engine.View) []string {
	if s := membershipIfLeader(v); s != nil && time.Since(*l.lastNotLeadingAt.Load()) > silenceTimeout {
		return l.MembersWithoutReport(v)
	}
	return nil
}

// MembersWithoutReport names the other replica groups without a recent report. Unlike SilentMembers, it does so even if
// this node has only just begun to lead.
func (l *Link) MembersWithoutReport(v *engine.View) (names []string) {
	s := api.KafkaClusterMembership(v)
	if s == nil {
		return nil
	}
	heard := l.replicaGroupTable.list(&s.Cluster, time.Now())
	for _, m := range s.Cluster.Members {
		live := slices.ContainsFunc(heard, func(g ReplicaGroupDescription) bool {
			return g.Name == m.Group && !g.IsStale()
		})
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
	at := l.lastHomeResponseAt.Load()
	return at != nil && time.Since(*at) <= d
}

// isNewLeader reports whether this node may have begun to lead too recently to have heard from the others.
func (l *Link) isNewLeader() bool {
	return time.Since(*l.lastNotLeadingAt.Load()) < reportInterval+firstReportWait
}

// Layout returns the brokers and leaders of all replica groups, with the addresses of the internal or the external
// port. On a node that does not lead, the layout is empty.
//
// A new leader first waits briefly for reports, because a client that is told of a partition without a leader takes
// seconds to ask again.
func (l *Link) Layout(ctx context.Context, v *engine.View, external bool) Layout {
	s := membershipIfLeader(v)
	if s == nil {
		return Layout{}
	}
	for l.isNewLeader() && len(l.MembersWithoutReport(v)) > 0 && ctxtime.Sleep(ctx, pollInterval) == nil {
	}
	return newLayout(&s.Cluster, l.knownReplicaGroups(v, s), external)
}

// knownReplicaGroups returns the latest description of each member that this leader knows of, including its
// own replica group.
func (l *Link) knownReplicaGroups(v *engine.View, s *kafkahome.State) []ReplicaGroupDescription {
	return append(l.replicaGroupTable.list(&s.Cluster, time.Now()), l.describeOwnReplicaGroup(v, s))
}

// describeOwnReplicaGroup returns this leader's description of its replica group.
func (l *Link) describeOwnReplicaGroup(v *engine.View, s *kafkahome.State) ReplicaGroupDescription {
	own := s.Own()
	g := ReplicaGroupDescription{
		Name: own.Group, ClusterID: own.ClusterID, Epoch: v.Epoch + own.EpochBase(), Leader: int32(v.Leader),
	}
	g.Nodes = l.opts.DescribeNodes(v, own)
	if len(g.Nodes) == 1 {
		g.Leader = g.Nodes[0].ID // View.Leader is 0 on a standalone broker, whatever its node_id
	}
	return g
}

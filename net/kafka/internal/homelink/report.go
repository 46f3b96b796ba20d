package homelink

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// reportTimeout bounds one report. It is long enough for the connection to give up on a hung leader and find the
	// new one.
	reportTimeout = 5 * time.Second
	// directReportDelay is how long the home may fail to respond before the secondaries report to each other. It is
	// below silenceTimeout, so the direct reports arrive before the descriptions that the home relayed expire.
	directReportDelay = time.Second
)

// Report is the body of protocol.KafkaLinkReport.
type Report struct {
	Group ReplicaGroupDescription `json:"group"`
	// Directory is the digest of the sender's copy of the home's topic directory, which lists the ids and partition
	// counts of the spread topics.
	Directory kafkahome.ID `json:"directory"`
	// Extents has the extents of the sender's partitions, by route id. It is included once per measureInterval.
	Extents map[uint64][]Extent `json:"extents,omitempty"`
	// AgesAt asks for the age of the next message at these positions. Only the home sends it; see Link.FindAges.
	AgesAt []stat.LogPosition `json:"ages_at,omitempty"`
}

// ReportResponse is the result of a Report.
type ReportResponse struct {
	Groups []ReplicaGroupDescription `json:"groups"`
	// Directory is the home's topic directory. It is set only if the sender's copy differs.
	Directory *kafkahome.Directory `json:"directory,omitempty"`
	// Ages has a result for each element of Report.AgesAt.
	Ages []stat.MessageAge `json:"ages,omitempty"`
}

// ErrNotLeading is the error of a request that only the leader of a member serves.
var ErrNotLeading = errors.New("this node does not lead")

// ReceiveReport stores another member's report, and responds with the descriptions of all replica groups that this node
// knows. A report with AgesAt gets only those ages.
func (l *Link) ReceiveReport(ctx context.Context, r Report) (ReportResponse, error) {
	v := l.opts.View()
	s := membershipIfLeader(&v)
	var err error
	switch {
	case !v.Writable:
		return ReportResponse{}, ErrNotLeading
	case s == nil:
		err = errors.New("this replica group is not a member of a Kafka cluster")
	case r.Group.Name == s.Self:
		err = errors.New("that is this replica group's own name")
	case len(r.AgesAt) > maxAgePositions:
		err = fmt.Errorf("it asks about more than %d positions", maxAgePositions)
	default:
		err = r.Group.check(&s.Cluster)
	}
	if err != nil {
		return ReportResponse{}, fmt.Errorf("report of replica group %.64q: %w: %w",
			r.Group.Name, err, protocol.CodeRouteConflict)
	}
	if len(r.AgesAt) > 0 {
		ages, err := findLocalAges(ctx, &v, r.AgesAt)
		return ReportResponse{Ages: ages}, err
	}
	l.replicaGroupTable.merge(r.Group, time.Now())
	response := ReportResponse{Groups: l.knownReplicaGroups(&v, s)}
	if !s.IsHome() {
		return response, nil
	}
	if r.Extents != nil {
		l.extents.store(r.Group.ClusterID, r.Extents, &s.Cluster)
	}
	if d := l.directoryCache.forView(&v); d.digest != r.Directory {
		response.Directory = &d.Directory
	}
	return response, nil
}

// reporter sends a secondary's reports to one other member.
type reporter struct {
	link      *Link
	recipient kafkahome.Member
	conn      kafkahome.Conn // nil while there is none
	// unsentExtents is the measurement to include in the next report, or nil.
	unsentExtents atomic.Pointer[map[uint64][]Extent]
}

func (r *reporter) run(ctx context.Context) {
	defer r.disconnect()
	for {
		if r.recipient.Slot == 0 {
			r.noteOutcome(r.sendReport(ctx))
		} else if r.link.heardHomeWithin(directReportDelay) {
			r.disconnect()
		} else {
			_ = r.sendReport(ctx) // a failure needs no handling: the member then counts as silent
		}
		if ctxtime.Sleep(ctx, reportInterval) != nil {
			return
		}
	}
}

// noteOutcome stores the result of the latest report to the home.
func (r *reporter) noteOutcome(err error) {
	if err == nil {
		r.link.lastReportErr.Store(nil)
	} else {
		r.link.lastReportErr.Store(&err)
	}
}

func (r *reporter) disconnect() {
	if r.conn != nil {
		_ = r.conn.Close()
		r.conn = nil
	}
}

func (r *reporter) sendReport(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	l := r.link
	if r.conn == nil {
		conn, err := l.opts.Dial(ctx, r.recipient)
		if err != nil {
			return err
		}
		r.conn = conn
	}
	v := l.opts.View()
	s := membershipIfLeader(&v)
	if !s.IsSecondary() {
		return ErrNotLeading
	}
	report := Report{Group: l.describeOwnReplicaGroup(&v, s), Directory: l.directoryCache.forView(&v).digest}
	if extents := r.unsentExtents.Swap(nil); extents != nil {
		report.Extents = *extents
	}
	response, err := kafkahome.Call[ReportResponse](ctx, r.conn, protocol.KafkaLinkReport, report)
	if errors.Is(err, protocol.CodeAccessDenied) {
		r.disconnect() // the connection logged in with a token that has been replaced since
	}
	if err != nil {
		return err
	}
	now := time.Now()
	for _, g := range response.Groups {
		if g.Name != s.Self && g.check(&s.Cluster) == nil {
			l.replicaGroupTable.merge(g, now)
		}
	}
	if r.recipient.Slot != 0 {
		return nil
	}
	l.lastHomeResponseAt.Store(&now)
	if response.Directory == nil {
		return nil
	}
	return v.Engine.ChangeKafkaHome(ctx, func(s kafkahome.State) (kafkahome.State, error) {
		if s.IsSecondary() {
			s.Directory = *response.Directory
		}
		return s, nil
	})
}

// directoryCache holds the topic directory and its digest, which it computes again only when the registry changes.
type directoryCache struct {
	latest atomic.Pointer[cachedDirectory]
}

// cachedDirectory is a topic directory with its digest, and the registry that it was computed from.
type cachedDirectory struct {
	kafkahome.Directory
	digest   kafkahome.ID
	registry *port.Registry
}

// forView returns the topic directory for a view. The home builds it from its topics, and a secondary uses its stored
// copy.
func (c *directoryCache) forView(v *engine.View) *cachedDirectory {
	if d := c.latest.Load(); d != nil && d.registry == v.Registry {
		return d
	}
	s := v.Registry.KafkaHome()
	d := &cachedDirectory{Directory: s.Directory, registry: v.Registry}
	if s.IsHome() {
		d.Directory = homeDirectory(v)
	}
	text, _ := json.Marshal(d.Directory) // numbers and ids always encode
	sum := sha256.Sum256(text)
	copy(d.digest[:], sum[:])
	c.latest.Store(d)
	return d
}

func homeDirectory(v *engine.View) kafkahome.Directory {
	d := kafkahome.Directory{ClusterID: api.KafkaClusterID(v)}
	for _, route := range v.Registry.Routes() {
		if t, ok := v.Registry.ByName(route.Topic); ok && api.IsTopicVisible(v.Registry, t) &&
			api.OwnsPartitionCount(v, t) {
			d.Topics = append(d.Topics, kafkahome.Topic{
				Route: route.ID, ID: api.LocalTopicID(v, t), Partitions: route.Partitions(),
			})
		}
	}
	slices.SortFunc(d.Topics, func(a, b kafkahome.Topic) int { return cmp.Compare(a.Route, b.Route) })
	return d
}

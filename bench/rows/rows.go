package rows

import (
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/bench/host"
	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/systems"
	"github.com/mortarmq/mortarmq/internal/benchreport"
)

// Row is one load that several systems get in turn.
type Row struct {
	// Title names the row in reports.
	Name, Title string
	// Job has messages of 1 KiB by default.
	Job load.Job
	// Trial measures one system once. The default is onNewTopic.
	Trial TrialFunc
	// Systems can run the row, and so can their counterparts in the base.
	Systems []string
	// DefaultSystems, if set, are those of Systems that run unless others are named.
	DefaultSystems []string
	// Figures replace those that the job's kind implies.
	Figures []Figure
	// Partitions is FewPartitions by default, and Nodes 1.
	Partitions, Nodes int
	// roundTrip is added between the clients and the broker, and PeerRoundTrip between the nodes.
	roundTrip, PeerRoundTrip time.Duration
	// remote puts a delay line between the clients and the broker.
	remote bool
	// DefaultRounds and TurnLength, if set, apply where no plan has the row.
	DefaultRounds int
	TurnLength    time.Duration
	// Extra rows run only by name or by plan.
	Extra bool
	// sets are the names that select this row together with others.
	sets []string
	// Fault is set in the rows in which one of three nodes has a fault.
	Fault *Fault
	// Failover is set in the rows in which applications lose their leader.
	Failover *Failover
	// links is set in the rows that compare links.
	links host.LinkKind
	// Steady is set in the rows whose names start with steady-.
	Steady SteadyKind
}

// Rows that other code refers to.
const (
	SmallRow        = "publish-100b"
	LargeRow        = "publish-1k"
	KeyedLargeRow   = "partitions-32"
	SmallClusterRow = "cluster-100b"
	ClusterRow      = "cluster-1k"
	ShardsRow       = "shards-1k"
	LargeBacklogRow = "backlog-1k"
	SingleRow       = "single-1k"
	PeakRow         = "peak-memory"

	ClusterDeliveryRow = "cluster-delivery-1000"
)

// The sets of rows.
const (
	DeployedSet = "deployed"
	FailoverSet = "failover"
	FaultsSet   = "faults"
	HeadlineSet = "headline"
	JobsSet     = "jobs"
	LinksSet    = "links"
	QueuesSet   = "queues"
	SteadySet   = "steady"
	TailSet     = "tail"
)

const (
	// KiB is the default size of a message.
	KiB = 1 << 10
	// FewPartitions is the default of a row's topics.
	FewPartitions = 4
	// topicName and groupName are used on a broker that serves only one turn.
	topicName, groupName = "bench", "g"
)

// farRoundTrip is the network delay of the rows that end in -far.
const farRoundTrip = 2 * time.Millisecond

// deliveryRates are those of the delivery rows, in messages per second.
var deliveryRates = []int{1000, 2000, 10_000, 20_000, 50_000, 100_000, 200_000, 400_000, 800_000, 1_600_000}

// DeliveryRow returns the name of the row that delivers at a rate.
func DeliveryRow(rate int) string { return fmt.Sprint("delivery-", rate) }

// InRateSeries reports whether this is one of the delivery rows, which differ in nothing but the rate.
func (r *Row) InRateSeries() bool { return r.Name == DeliveryRow(int(r.Job.Rate)) }

// All returns the rows in the order in which they run. A broker runs from its first row to its last, so those
// with RocketMQ, which frees no disk space, come first.
func All() []*Row {
	var (
		small   = load.Job{Kind: load.Publish, Size: 100}
		large   = load.Job{Kind: load.Publish}
		keyed   = load.Job{Kind: load.Publish, Keyed: true}
		stored  = load.Job{Kind: load.Drain}
		clients = []string{systems.Batch, systems.Mortard, systems.Franz, systems.Kafka}
		peers   = []string{systems.KafkaFlush, systems.RocketMQ, systems.RocketMQFlush}
		writers = slices.Concat([]string{systems.Floor}, clients, peers)
		waiters = slices.Concat([]string{systems.Floor, systems.Mortard, systems.Franz, systems.Kafka}, peers)
		readers = append(slices.Clone(clients), systems.Sendfile, systems.RocketMQ)
		ours    = []string{systems.Mortard}
	)
	rows := []*Row{
		{Name: LargeRow, Title: "1 KiB", Job: large, Systems: writers},
		{Name: SmallRow, Title: "100 B", Job: small, Systems: writers},
		{Name: KeyedLargeRow, Title: "1 KiB, 32 partitions", Job: keyed, Partitions: 32,
			Systems: append([]string{systems.Floor}, clients...)},
		{Name: SingleRow, Title: "One at a time", Job: load.Job{Kind: load.Single}, Systems: waiters},
	}
	for _, rate := range deliveryRates {
		rows = append(rows, &Row{Name: DeliveryRow(rate), Title: benchreport.Count(float64(rate)) + "/s",
			Job: load.Job{Kind: load.Deliver, Rate: float64(rate)}, Systems: waiters, Extra: rate != 2000})
	}
	rows = append(rows, variantRows()...)
	rows = append(rows, []*Row{
		traceRow(),
		HeadlineSteadyRow(),
		{Name: "backlog-100b", Title: "Backlog, 100 B", Job: load.Job{Kind: load.Drain, Size: 100},
			Trial: cachedBacklog, Systems: readers},
		{Name: LargeBacklogRow, Title: "Backlog, 1 KiB", Job: stored, Trial: cachedBacklog, Systems: readers},
		{Name: "backlog-first-read", Title: "Backlog, first read", Job: stored, Trial: firstRead(halfBacklog),
			Systems: []string{systems.Batch, systems.Franz, systems.Kafka}},
		{Name: "backlog-beyond-memory", Title: "Backlog beyond memory", Job: stored, Trial: firstRead(beyondMemory),
			Systems: []string{systems.Batch, systems.Kafka}, Extra: true},
		{Name: "publish-100b-keyed", Title: "100 B with keys", Job: load.Job{Kind: load.Publish, Size: 100, Keyed: true},
			Systems: []string{systems.Batch, systems.Mortard, systems.Kafka}},
		{Name: "partitions-256", Title: "1 KiB, 256 partitions", Job: keyed, Partitions: 256,
			Systems: []string{systems.Mortard, systems.Kafka}},
		{Name: "disk-1k", Title: "1 KiB, 1 partition", Job: large, Trial: diskBytes, Partitions: 1,
			Systems: []string{systems.Batch, systems.Mortard, systems.Kafka},
			Figures: []Figure{{"bytes written per byte", results.Value(diskKey), Lower}}},
		{Name: "sustained-1k", Title: "1 KiB, long run", Job: large, Trial: sustained,
			Systems: []string{systems.Batch, systems.Kafka}},
		{Name: "publish-1k-far", Title: "1 KiB, 2 ms away", Job: large, roundTrip: farRoundTrip, Systems: clients,
			Extra: true},
		{Name: "delivery-2000-far", Title: "2,000/s, 2 ms away", Job: load.Job{Kind: load.Deliver, Rate: 2000},
			roundTrip: farRoundTrip, Systems: []string{systems.Mortard, systems.Kafka}, Extra: true},
		// Kafka flushes the topic, but not its transaction log.
		{Name: "transactions-100", Title: "Transactions of 100", Job: load.Job{Kind: load.Transact, Count: 100},
			Systems: []string{systems.Franz, systems.KafkaFlush, systems.Kafka}},
		{Name: ShardsRow, Title: "1 KiB, 8 producers", Job: load.Job{Kind: load.Publish, Producers: 8},
			Partitions: 8, Systems: systems.UpToShards(systems.MaxShards), Extra: true},
	}...)
	rows = slices.Concat(rows, remoteRows(), deployedRows(), neighborRows(), crowdRows(), jobRows(), queueRows(),
		tailRows(1), steadyRows(1))
	rows = slices.Concat(rows, []*Row{
		readersRow(),
		{Name: "idle-memory", Title: "Idle", Trial: idleMemory, Systems: ours,
			Figures: []Figure{{"memory, MB", results.Value(idleRSSKey), Lower}}},
		{Name: PeakRow, Title: "New broker, 1 KiB", Trial: peakMemory, Systems: ours,
			Figures: []Figure{{"peak MB", results.RSS, Lower}}},
		{Name: ClusterRow, Title: "1 KiB, 3 nodes", Job: large, Nodes: 3,
			Systems: append(slices.Clone(clients), systems.KafkaFlush)},
		{Name: SmallClusterRow, Title: "100 B, 3 nodes", Job: small, Nodes: 3, Systems: clients, Extra: true},
		{Name: ClusterDeliveryRow, Title: "1,000/s, 3 nodes", Job: load.Job{Kind: load.Deliver, Rate: 1000}, Nodes: 3,
			Systems: []string{systems.Mortard, systems.Franz}},
	})
	rows = slices.Concat(rows, tailRows(3), steadyRows(3), clusterNeighborRows(), deployedClusterRows(), []*Row{
		{Name: "cluster-1k-far", Title: "1 KiB, 3 nodes 2 ms apart", Job: large, Nodes: 3, PeerRoundTrip: farRoundTrip,
			Systems: []string{systems.Batch, systems.Mortard, systems.Franz}, Extra: true},
		farNeighborRow(),
	}, linkRows(), []*Row{HeadlineStallRow()}, faultRows(), failoverRows(), []*Row{IdleClientRow()})
	for _, r := range rows {
		if r.Job.Size == 0 {
			r.Job.Size = KiB
		}
		if r.Trial == nil {
			r.Trial = onNewTopic
		}
		r.Systems, r.DefaultSystems = systems.WithBase(r.Systems), systems.WithBase(r.DefaultSystems)
	}
	return rows
}

// CheckSupported returns an error that says why this machine cannot run the row.
func (r *Row) CheckSupported() error {
	switch {
	case r.Name == TmpfsRow:
		return checkTmpfs()
	case r.remote:
		return checkDelayLines()
	case r.Fault != nil && r.Fault.kind == diskStall:
		return host.CheckDiskStalls()
	case r.Failover != nil:
		return CheckNode()
	default:
		return nil
	}
}

func rowNames(keep func(*Row) bool) (names []string) {
	for _, r := range All() {
		if keep(r) {
			names = append(names, r.Name)
		}
	}
	return names
}

// Names returns the names of all rows.
func Names() []string { return rowNames(func(*Row) bool { return true }) }

// TitleOf names a system in a row. Where the Go client's batch calls also run, its other calls are the special case.
func (r *Row) TitleOf(name string) string {
	if slices.Contains(r.Systems, name+"-batch") {
		return systems.Named(name).Title + ", per message"
	}
	return systems.Named(name).Title
}

// IsIn reports whether the row belongs to a set.
func (r *Row) IsIn(set string) bool { return slices.Contains(r.sets, set) }

// InSet returns the names of the rows of a set, or none if there is no such set.
func InSet(set string) []string { return rowNames(func(r *Row) bool { return r.IsIn(set) }) }

// SetNames returns the names of all sets, sorted.
func SetNames() (names []string) {
	for _, r := range All() {
		names = append(names, r.sets...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// HostOf identifies the host on which a system runs the row.
func (r *Row) HostOf(s *systems.System) host.Key {
	return host.Key{Broker: s.Broker, Nodes: max(r.Nodes, 1), PeerRoundTrip: r.PeerRoundTrip, Faults: r.Fault != nil,
		Links: r.links}
}

package bench

import (
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/bench/internal/load"
	"github.com/mortarmq/mortarmq/internal/benchreport"
)

// row is one load that several systems get in turn.
type row struct {
	// title names the row in reports.
	name, title string
	// job has messages of 1 KiB by default.
	job load.Job
	// trial measures one system once. The default is onNewTopic.
	trial trialFunc
	// systems can run the row, and so can their counterparts in the base.
	systems []string
	// defaultSystems, if set, are those of systems that run unless others are named.
	defaultSystems []string
	// figures replace those that the job's kind implies.
	figures []figure
	// partitions is fewPartitions by default, and nodes 1.
	partitions, nodes int
	// roundTrip is added between the clients and the broker, and peerRoundTrip between the nodes.
	roundTrip, peerRoundTrip time.Duration
	// remote puts a delay line between the clients and the broker.
	remote bool
	// defaultRounds and turnLength, if set, apply where no plan has the row.
	defaultRounds int
	turnLength    time.Duration
	// extra rows run only by name or by plan.
	extra bool
	// sets are the names that select this row together with others.
	sets []string
	// fault is set in the rows in which one of three nodes has a fault.
	fault *fault
	// failover is set in the rows in which applications lose their leader.
	failover *failover
	// links is set in the rows that compare links.
	links linkKind
	// steady is set in the rows whose names start with steady-.
	steady steadyKind
}

// Rows that other code refers to.
const (
	smallRow        = "publish-100b"
	largeRow        = "publish-1k"
	keyedLargeRow   = "partitions-32"
	smallClusterRow = "cluster-100b"
	clusterRow      = "cluster-1k"
	shardsRow       = "shards-1k"
	largeBacklogRow = "backlog-1k"
	singleRow       = "single-1k"
	peakRow         = "peak-memory"

	clusterDeliveryRow = "cluster-delivery-1000"
)

// The sets of rows.
const (
	deployedSet = "deployed"
	failoverSet = "failover"
	faultsSet   = "faults"
	headlineSet = "headline"
	jobsSet     = "jobs"
	linksSet    = "links"
	steadySet   = "steady"
	tailSet     = "tail"
)

const (
	kib = 1 << 10
	// fewPartitions is the default of a row's topics.
	fewPartitions = 4
	// topicName and groupName are used on a broker that serves only one turn.
	topicName, groupName = "bench", "g"
)

// farRoundTrip is the network delay of the rows that end in -far.
const farRoundTrip = 2 * time.Millisecond

// deliveryRates are those of the delivery rows, in messages per second.
var deliveryRates = []int{1000, 2000, 10_000, 20_000, 50_000, 100_000, 200_000, 400_000, 800_000, 1_600_000}

// deliveryRow returns the name of the row that delivers at a rate.
func deliveryRow(rate int) string { return fmt.Sprint("delivery-", rate) }

// inRateSeries reports whether this is one of the delivery rows, which differ in nothing but the rate.
func (r *row) inRateSeries() bool { return r.name == deliveryRow(int(r.job.Rate)) }

// versusRows returns the rows in the order in which they run. A broker runs from its first row to its last, so those
// with RocketMQ, which frees no disk space, come first.
func versusRows() []*row {
	var (
		small   = load.Job{Kind: load.Publish, Size: 100}
		large   = load.Job{Kind: load.Publish}
		keyed   = load.Job{Kind: load.Publish, Keyed: true}
		stored  = load.Job{Kind: load.Drain}
		clients = []string{batchSystem, mortardName, franzSystem, kafkaSystem}
		peers   = []string{kafkaFlushSystem, rocketSystem, rocketFlushSystem}
		writers = slices.Concat([]string{floorName}, clients, peers)
		waiters = slices.Concat([]string{floorName, mortardName, franzSystem, kafkaSystem}, peers)
		readers = append(slices.Clone(clients), sendfileSystem, rocketSystem)
		ours    = []string{mortardName}
	)
	rows := []*row{
		{name: largeRow, title: "1 KiB", job: large, systems: writers},
		{name: smallRow, title: "100 B", job: small, systems: writers},
		{name: keyedLargeRow, title: "1 KiB, 32 partitions", job: keyed, partitions: 32,
			systems: append([]string{floorName}, clients...)},
		{name: singleRow, title: "One at a time", job: load.Job{Kind: load.Single}, systems: waiters},
	}
	for _, rate := range deliveryRates {
		rows = append(rows, &row{name: deliveryRow(rate), title: benchreport.Count(float64(rate)) + "/s",
			job: load.Job{Kind: load.Deliver, Rate: float64(rate)}, systems: waiters, extra: rate != 2000})
	}
	rows = append(rows, variantRows()...)
	rows = append(rows, []*row{
		traceRow(),
		headlineSteadyRow(),
		{name: "backlog-100b", title: "Backlog, 100 B", job: load.Job{Kind: load.Drain, Size: 100},
			trial: cachedBacklog, systems: readers},
		{name: largeBacklogRow, title: "Backlog, 1 KiB", job: stored, trial: cachedBacklog, systems: readers},
		{name: "backlog-first-read", title: "Backlog, first read", job: stored, trial: firstRead(halfBacklog),
			systems: []string{batchSystem, franzSystem, kafkaSystem}},
		{name: "backlog-beyond-memory", title: "Backlog beyond memory", job: stored, trial: firstRead(beyondMemory),
			systems: []string{batchSystem, kafkaSystem}, extra: true},
		{name: "publish-100b-keyed", title: "100 B with keys", job: load.Job{Kind: load.Publish, Size: 100, Keyed: true},
			systems: []string{batchSystem, mortardName, kafkaSystem}},
		{name: "partitions-256", title: "1 KiB, 256 partitions", job: keyed, partitions: 256,
			systems: []string{mortardName, kafkaSystem}},
		{name: "disk-1k", title: "1 KiB, 1 partition", job: large, trial: diskBytes, partitions: 1,
			systems: []string{batchSystem, mortardName, kafkaSystem},
			figures: []figure{{"bytes written per byte", value(diskKey), lower}}},
		{name: "sustained-1k", title: "1 KiB, long run", job: large, trial: sustained,
			systems: []string{batchSystem, kafkaSystem}},
		{name: "publish-1k-far", title: "1 KiB, 2 ms away", job: large, roundTrip: farRoundTrip, systems: clients,
			extra: true},
		{name: "delivery-2000-far", title: "2,000/s, 2 ms away", job: load.Job{Kind: load.Deliver, Rate: 2000},
			roundTrip: farRoundTrip, systems: []string{mortardName, kafkaSystem}, extra: true},
		// Kafka flushes the topic, but not its transaction log.
		{name: "transactions-100", title: "Transactions of 100", job: load.Job{Kind: load.Transact, Count: 100},
			systems: []string{franzSystem, kafkaFlushSystem, kafkaSystem}},
		{name: shardsRow, title: "1 KiB, 8 producers", job: load.Job{Kind: load.Publish, Producers: 8},
			partitions: 8, systems: shardSystems(maxShards), extra: true},
	}...)
	rows = slices.Concat(rows, remoteRows(), deployedRows(), neighborRows(), crowdRows(), jobRows(), tailRows(1),
		steadyRows(1))
	rows = slices.Concat(rows, []*row{
		readersRow(),
		{name: "idle-memory", title: "Idle", trial: idleMemory, systems: ours,
			figures: []figure{{"memory, MB", value(idleRSSKey), lower}}},
		{name: peakRow, title: "New broker, 1 KiB", trial: peakMemory, systems: ours,
			figures: []figure{{"peak MB", rss, lower}}},
		{name: clusterRow, title: "1 KiB, 3 nodes", job: large, nodes: 3,
			systems: append(slices.Clone(clients), kafkaFlushSystem)},
		{name: smallClusterRow, title: "100 B, 3 nodes", job: small, nodes: 3, systems: clients, extra: true},
		{name: clusterDeliveryRow, title: "1,000/s, 3 nodes", job: load.Job{Kind: load.Deliver, Rate: 1000}, nodes: 3,
			systems: []string{mortardName, franzSystem}},
	})
	rows = slices.Concat(rows, tailRows(3), steadyRows(3), clusterNeighborRows(), deployedClusterRows(), []*row{
		{name: "cluster-1k-far", title: "1 KiB, 3 nodes 2 ms apart", job: large, nodes: 3, peerRoundTrip: farRoundTrip,
			systems: []string{batchSystem, mortardName, franzSystem}, extra: true},
		farNeighborRow(),
	}, linkRows(), []*row{headlineStallRow()}, faultRows(), failoverRows(), []*row{idleClientRow()})
	for _, r := range rows {
		if r.job.Size == 0 {
			r.job.Size = kib
		}
		if r.trial == nil {
			r.trial = onNewTopic
		}
		r.systems, r.defaultSystems = withBase(r.systems), withBase(r.defaultSystems)
	}
	return rows
}

// checkSupported returns an error that says why this machine cannot run the row.
func (r *row) checkSupported() error {
	switch {
	case r.name == tmpfsRow:
		return checkTmpfs()
	case r.remote:
		return checkDelayLines()
	case r.fault != nil && r.fault.kind == diskStall:
		return checkDiskStalls()
	case r.failover != nil:
		return checkNode()
	default:
		return nil
	}
}

func rowNames(keep func(*row) bool) (names []string) {
	for _, r := range versusRows() {
		if keep(r) {
			names = append(names, r.name)
		}
	}
	return names
}

// VersusRows returns the names of all rows.
func VersusRows() []string { return rowNames(func(*row) bool { return true }) }

// titleOf names a system in a row. Where the Go client's batch calls also run, its other calls are the special case.
func (r *row) titleOf(name string) string {
	if slices.Contains(r.systems, name+"-batch") {
		return systemNamed(name).title + ", per message"
	}
	return systemNamed(name).title
}

// isIn reports whether the row belongs to a set.
func (r *row) isIn(set string) bool { return slices.Contains(r.sets, set) }

// RowsIn returns the names of the rows of a set, or none if there is no such set.
func RowsIn(set string) []string { return rowNames(func(r *row) bool { return r.isIn(set) }) }

// SetNames returns the names of all sets, sorted.
func SetNames() (names []string) {
	for _, r := range versusRows() {
		names = append(names, r.sets...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// hostOf identifies the host on which a system runs the row.
func (r *row) hostOf(s *system) hostKey {
	return hostKey{broker: s.broker, nodes: max(r.nodes, 1), peerRoundTrip: r.peerRoundTrip, faults: r.fault != nil,
		links: r.links}
}

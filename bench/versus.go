package bench

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/bench/internal/load"
)

// Versus is the default workload. It compares mortard with Kafka, RocketMQ and Config.Release through their client
// libraries, on brokers that have been warmed up.
const Versus = "versus"

// VersusConfig holds the settings of the Versus workload.
type VersusConfig struct {
	// Rows are some of VersusRows.
	Rows []string
	// Systems are some of VersusSystems. One that is not installed is left out, unless it is also in Required.
	Systems, Required []string
	// Rounds is how often each system is measured in a row, for Duration each time.
	Rounds   int
	Duration time.Duration
	// WarmupLimit bounds a broker's warm-up for one kind of load. Three nodes get 2.5 times as long, Kafka twice as
	// long for its first, and RocketMQ a quarter after its first.
	WarmupLimit time.Duration
	// BacklogBytes is the payload of a backlog of 1 KiB messages. One of 100-byte messages has half as much,
	// and RocketMQ gets a quarter of either.
	BacklogBytes int64
	// HeapMiB is the heap of each Java broker; 0 selects a twelfth of the memory, from 1 to 6 GiB.
	HeapMiB int
}

func defaultVersus() VersusConfig {
	// The release's Kafka listener runs only by name, because releases before 0.3.0 have no transactions.
	systems := slices.DeleteFunc(VersusSystems(), func(name string) bool { return name == releaseFranzSystem })
	return VersusConfig{Rows: rowNames(func(r *row) bool { return !r.extra }), Systems: systems,
		Rounds: 5, Duration: 2 * time.Second, WarmupLimit: time.Minute, BacklogBytes: 768 << 20}
}

// quick keeps what the targets need.
func (v *VersusConfig) quick() {
	v.Rows = slices.DeleteFunc(v.Rows, func(name string) bool { return name == sustainedRow || name == firstReadRow })
	v.Systems = slices.DeleteFunc(v.Systems, func(name string) bool { return strings.HasPrefix(name, rocketName) })
	v.Rounds, v.Duration, v.WarmupLimit, v.BacklogBytes = 3, 700*time.Millisecond, 20*time.Second, 600<<20
}

func (v *VersusConfig) validate() error {
	var errs []error
	among := func(what string, chosen, all []string) {
		for _, name := range chosen {
			if !slices.Contains(all, name) {
				errs = append(errs, fmt.Errorf("unknown %s %q: use some of %s", what, name, strings.Join(all, ",")))
			}
		}
	}
	among("row", v.Rows, VersusRows())
	among("system", v.Systems, VersusSystems())
	if v.WarmupLimit < 0 {
		errs = append(errs, fmt.Errorf("warmup-limit is %v: use 0 or more", v.WarmupLimit))
	}
	if v.BacklogBytes < 4*kib {
		errs = append(errs, fmt.Errorf("backlog-bytes is %d: use 4096 or more", v.BacklogBytes))
	}
	if v.HeapMiB != 0 && v.HeapMiB < 256 {
		errs = append(errs, fmt.Errorf("jvm-heap-mib is %d: use 256 or more, or 0 for the default", v.HeapMiB))
	}
	return errors.Join(errs...)
}

// row is one load that several systems get in turn.
type row struct {
	name string
	job  load.Job
	// trial measures one system once.
	trial trialFunc
	// systems run in every round. No target depends on the speed of the others, which run in every other round.
	systems, others []string
	// partitions is fewPartitions by default, and nodes 1.
	partitions, nodes int
	roundTrip         time.Duration
	// extra rows run only by name.
	extra bool
	// deployed marks the rows of DeployedRows.
	deployed bool
}

// Rows that other code refers to.
const (
	smallRow        = "publish-100b"
	keyedRow        = "publish-100b-keyed"
	largeRow        = "publish-1k"
	clusterRow      = "cluster-1k"
	partitionsRow   = "partitions-256"
	sustainedRow    = "sustained-1k"
	diskRow         = "disk-1k"
	smallBacklogRow = "backlog-100b"
	largeBacklogRow = "backlog-1k"
	firstReadRow    = "backlog-first-read"
	hugeBacklogRow  = "backlog-beyond-memory"
	deliveryRow     = "delivery-2000"
	singleRow       = "single-1k"
	quietRow        = "quiet-topic"
	idleRow         = "idle-memory"
	farPublishRow   = "publish-1k-far"
	farDeliveryRow  = "delivery-2000-far"
)

// farRoundTrip is the network delay of the rows that end in -far.
const farRoundTrip = 2 * time.Millisecond

// sweepRates are the rates of the extra delivery rows.
var sweepRates = []int{1000, 10_000, 100_000}

// versusRows returns the rows in the order in which they run. A broker runs from its first row to its last, so those
// with RocketMQ, which frees no disk space, come first.
func versusRows() []*row {
	var (
		small   = load.Job{Kind: load.Publish, Size: 100}
		large   = load.Job{Kind: load.Publish, Size: kib}
		stored  = load.Job{Kind: load.Drain, Size: kib}
		clients = []string{batchSystem, mortardName, franzSystem, kafkaSystem}
		readers = []string{batchSystem, franzSystem, sendfileSystem, kafkaSystem}
		peers   = []string{kafkaFlushSystem, rocketSystem, rocketFlushSystem}
	)
	delivery := func(rate int) load.Job { return load.Job{Kind: load.Deliver, Size: kib, Rate: float64(rate)} }
	rows := []*row{
		{name: smallRow, job: small, trial: onNewTopic, systems: clients, others: peers},
		{name: largeRow, job: large, trial: onNewTopic, systems: clients, others: peers},
		{name: singleRow, job: load.Job{Kind: load.Single, Size: kib}, trial: onNewTopic,
			systems: []string{mortardName, releaseName}, others: append([]string{kafkaSystem}, peers...)},
		{name: deliveryRow, job: delivery(2000), trial: onNewTopic,
			systems: []string{mortardName, kafkaSystem}, others: append([]string{franzSystem}, peers...)},
		{name: smallBacklogRow, job: load.Job{Kind: load.Drain, Size: 100}, trial: cachedBacklog,
			systems: append(slices.Clone(readers), mortardName), others: []string{rocketSystem}},
		{name: largeBacklogRow, job: stored, trial: cachedBacklog,
			systems: readers, others: []string{mortardName, rocketSystem}},
		{name: firstReadRow, job: stored, trial: firstRead(halfBacklog),
			others: []string{batchSystem, franzSystem, kafkaSystem}},
		{name: keyedRow, job: load.Job{Kind: load.Publish, Size: 100, Keyed: true}, trial: onNewTopic,
			systems: []string{batchSystem, mortardName, kafkaSystem}},
		{name: partitionsRow, job: load.Job{Kind: load.Publish, Size: kib, Keyed: true}, trial: onNewTopic,
			partitions: 256, systems: []string{mortardName, releaseName}, others: []string{kafkaSystem}},
		{name: diskRow, job: large, trial: diskBytes, partitions: 1,
			others: []string{batchSystem, mortardName, kafkaSystem}},
		{name: sustainedRow, job: large, trial: sustained, others: []string{batchSystem, kafkaSystem}},
		{name: hugeBacklogRow, job: stored, trial: firstRead(beyondMemory), extra: true,
			others: []string{batchSystem, kafkaSystem}},
		{name: farPublishRow, job: large, trial: onNewTopic, roundTrip: farRoundTrip, extra: true, others: clients},
		{name: farDeliveryRow, job: delivery(2000), trial: onNewTopic, roundTrip: farRoundTrip, extra: true,
			others: []string{mortardName, kafkaSystem}},
	}
	for _, rate := range sweepRates {
		rows = append(rows, &row{name: fmt.Sprint("delivery-", rate), job: delivery(rate), trial: onNewTopic,
			extra: true, others: []string{mortardName, kafkaSystem, kafkaFlushSystem}})
	}
	rows = append(append(rows, kafkaTransactions()), deployedRows()...)
	rows = append(rows,
		&row{name: quietRow, job: stored, trial: besideReaders, partitions: 1,
			systems: []string{mortardName, releaseName}},
		&row{name: idleRow, trial: idleMemory, others: []string{mortardName, releaseName}},
		&row{name: clusterRow, job: large, trial: onNewTopic, nodes: 3,
			systems: clients, others: []string{kafkaFlushSystem}})
	for _, r := range rows {
		r.addRelease()
	}
	return append(rows, deployedClusterRows()...)
}

// addRelease gives a row the earlier release with its first client, the one whose figures the page leads with, and on
// one node also with franz-go.
func (r *row) addRelease() {
	all := slices.Concat(r.systems, r.others)
	for i, name := range all {
		twin := releaseName + strings.TrimPrefix(name, mortardName)
		if !r.deployed && (i == 0 || name == franzSystem && r.nodes <= 1) && !slices.Contains(all, twin) {
			r.others = append(slices.Clone(r.others), twin)
		}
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

// VersusRows returns the names that VersusConfig.Rows may hold.
func VersusRows() []string { return rowNames(func(*row) bool { return true }) }

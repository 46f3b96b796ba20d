//go:build interop

package costs

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// workload is what the measured client does.
type workload string

const (
	burst   workload = "burst"   // publishes as fast as it can
	paced   workload = "paced"   // publishes 200 messages a second
	backlog workload = "backlog" // consumes a filled topic
	trickle workload = "trickle" // consumes 200 messages a second as they arrive
)

// shape describes a topic and its messages. Zero values select the defaults.
type shape struct {
	partitions, messages, valueBytes int

	// These say how a backlog was written.
	batchBytes int
	codec      string
	// skewed puts all messages in the first partition.
	skewed bool
	// transaction is the number of messages in each. Every committed transaction follows an aborted one.
	transaction int
}

func (s shape) withDefaults(w workload) shape {
	s.partitions = cmp.Or(s.partitions, 6)
	s.messages = cmp.Or(s.messages, map[workload]int{burst: 10_000, backlog: 20_000, paced: 60, trickle: 60}[w])
	s.valueBytes = cmp.Or(s.valueBytes, 1000)
	s.batchBytes = cmp.Or(s.batchBytes, 16<<10)
	s.codec = cmp.Or(s.codec, "none")
	return s
}

// row is one comparison.
type row struct {
	workload workload
	// label names the shape.
	label string
	shape shape
	// settings are "name=value", as the Java client spells them, separated by spaces.
	settings string
	// only names the one client that it applies to.
	only string
}

func (r row) name(client string) string {
	variant := strings.Join(strings.Fields(r.label+" "+r.settings), ",")
	return fmt.Sprintf("%s/%s/%s", client, r.workload, cmp.Or(variant, "defaults"))
}

func (r row) publishes() bool { return r.workload == burst || r.workload == paced }

func withSettings(w workload, settings ...string) (rows []row) {
	for _, s := range settings {
		rows = append(rows, row{workload: w, settings: s})
	}
	return rows
}

func withPartitions(w workload, counts ...int) (rows []row) {
	for _, n := range counts {
		rows = append(rows, row{workload: w, label: fmt.Sprint("partitions=", n), shape: shape{partitions: n}})
	}
	return rows
}

const (
	committed = "isolation.level=read_committed"
	// A minimum is given with the wait of Java and librdkafka. With its own, franz-go would end each row 5 s later.
	minimum100kB = "fetch.min.bytes=100000 fetch.max.wait.ms=500"
	minimum1MiB  = "fetch.min.bytes=1048576 fetch.max.wait.ms=500"
)

var (
	small = shape{valueBytes: 100, messages: 50_000}
	few   = shape{valueBytes: 100, messages: 2000, partitions: 1}
	large = shape{valueBytes: 500_000, messages: 40, batchBytes: 1_000_000}
)

var rows = slices.Concat(
	withSettings(burst, "", "linger.ms=0", "linger.ms=100", "batch.size=16000", "batch.size=200000", "acks=1",
		"compression.type=gzip", "compression.type=snappy", "compression.type=lz4", "compression.type=zstd"),
	withPartitions(burst, 1, 100, 1000),
	[]row{
		{workload: burst, settings: "enable.idempotence=true", only: librdkafka},
		{workload: burst, label: "100B", shape: small},
		{workload: burst, label: "100B", shape: few, settings: "batch.size=0", only: java},
		{workload: burst, label: "100B", shape: few, settings: "batch.num.messages=1", only: librdkafka},
		{workload: burst, label: "500kB", shape: large},
		{workload: burst, label: "transactions", shape: shape{transaction: 500}},
	},

	withSettings(paced, "", "linger.ms=0", "linger.ms=100", "compression.type=zstd"),
	withPartitions(paced, 1000),
	[]row{{workload: paced, label: "100B", shape: shape{valueBytes: 100}}},

	withSettings(backlog, "", minimum100kB, minimum1MiB, "fetch.max.wait.ms=10", committed, "group.id=new",
		"max.partition.fetch.bytes=65536", "max.partition.fetch.bytes=10485760", "fetch.max.bytes=1048576"),
	withPartitions(backlog, 1, 100, 1000),
	[]row{
		{workload: backlog, label: "100B", shape: small},
		{workload: backlog, label: "500kB", shape: large},
		{workload: backlog, label: "unbatched", shape: shape{batchBytes: 1500, messages: 6000}},
		{workload: backlog, label: "small-batches", shape: shape{batchBytes: 512, valueBytes: 100}},
		{workload: backlog, settings: "group.id=new group.protocol=consumer", only: java},
		{workload: backlog, label: "1MB-batches", shape: shape{batchBytes: 1_000_000}},
		{workload: backlog, label: "lz4", shape: shape{codec: "lz4"}},
		{workload: backlog, label: "zstd", shape: shape{codec: "zstd", batchBytes: 1_000_000}},
		{workload: backlog, label: "aborts", shape: shape{transaction: 100, messages: 5000}, settings: committed},
		{
			// franz-go's first Fetch often names only some partitions, and then waits in vain on either broker.
			workload: backlog, label: "1-of-1000", shape: shape{partitions: 1000, skewed: true},
			settings: "fetch.max.wait.ms=50",
		},
		{
			workload: backlog, label: "1-of-2", shape: shape{partitions: 2, skewed: true, messages: 40_000},
			settings: minimum1MiB,
		},
		{
			workload: backlog, label: "partitions=1000", shape: shape{partitions: 1000},
			settings: "fetch.max.bytes=1048576",
		},
		{
			workload: backlog, label: "oversized", settings: "max.partition.fetch.bytes=65536",
			shape: shape{partitions: 40, messages: 40_000, batchBytes: 1_000_000},
		},
		{
			workload: backlog, label: "partitions=1", shape: shape{partitions: 1},
			settings: "max.partition.fetch.bytes=32768",
		},
		{
			workload: backlog, label: "partitions=1", shape: shape{partitions: 1},
			settings: "max.partition.fetch.bytes=52428800",
		},
	},

	withSettings(trickle, "", minimum100kB, "fetch.max.wait.ms=10", committed),
	withPartitions(trickle, 1, 100, 1000),
)

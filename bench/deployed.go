package bench

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/bench/internal/load"
)

const (
	// primeMessages open the connections of the busy topic's producer, and reach every partition.
	primeMessages = 4096
	// javaCPUsKey names, in Sample.Values, the number of CPUs that the Java producer kept busy.
	javaCPUsKey = "java_client_cpus"
	// neighborRate messages of 1 KiB are 100 MB.
	neighborRate = 100e6 / kib
	// With less idle CPU time than this, latency at a fixed rate is mostly a wait for a CPU.
	leastIdlePercent = 5
)

// deployedRows returns the deployed shapes on one node.
func deployedRows() []*row {
	var (
		both = []string{mortardName, tlsSystem}
		all  = []string{mortardName, franzSystem, kafkaSystem}
		java = []string{javaSystem, kafkaJavaSystem}
	)
	return asDeployed(1, []*row{
		{name: "publish-5000", title: "Publish 5,000/s", job: load.Job{Kind: load.Paced, Rate: 5000},
			systems: append(slices.Clone(all), tlsSystem, kafkaTLSSystem)},
		{name: "publishers-1000", title: "1,000 publishers", job: load.Job{Kind: load.Paced, Rate: 5000, Producers: 1000},
			systems: append(slices.Clone(all), tlsSystem)},
		{name: "publishers-1000-waiting", title: "1,000 waiting publishers",
			job: load.Job{Kind: load.Single, Producers: 1000}, systems: both},
		{name: "groups-50", title: "50 groups, 100/s", job: load.Job{Kind: load.Deliver, Rate: 100, Groups: 50},
			partitions: 1, systems: all},
		{name: "groups-50-busy", title: "50 groups, 500/s", job: load.Job{Kind: load.Deliver, Rate: 500, Groups: 50},
			partitions: 1, systems: []string{mortardName}},
		{name: "partitions-1000", title: "1,000 partitions",
			job:        load.Job{Kind: load.Paced, Rate: 2000, Keyed: true},
			partitions: 1000, trial: onKeptTopic, systems: all},
		{name: "beside-100mb", title: "Beside 100 MB/s", job: load.Job{Kind: load.Deliver, Rate: 500},
			trial: besidePublisher, systems: all},
		{name: "java-lz4", title: "Java, lz4", job: load.Job{Kind: load.Publish, Compression: "lz4"}, systems: java},
		{name: "java-zstd", title: "Java, zstd", job: load.Job{Kind: load.Publish, Compression: "zstd"}, systems: java},
		{name: "java-lz4-20000", title: "Java, lz4, 20,000/s",
			job: load.Job{Kind: load.Paced, Compression: "lz4", Rate: 20_000}, systems: java},
	})
}

// deployedClusterRows returns the deployed shapes on three nodes.
func deployedClusterRows() []*row {
	readers := []string{batchSystem, leaderBatchSystem, mortardName, leaderSystem}
	links := []string{mortardName, peerTLSSystem}
	models := []string{oneShardSystem, eightShardsSystem}
	return asDeployed(3, []*row{
		{name: "cluster-single", title: "One at a time, 3 nodes", job: load.Job{Kind: load.Single},
			systems: links},
		{name: "cluster-publish", title: "Full speed, 3 nodes", job: load.Job{Kind: load.Publish}, systems: links},
		{name: "cluster-publish-5000", title: "Publish 5,000/s, 3 nodes", job: load.Job{Kind: load.Paced, Rate: 5000},
			systems: links},
		{name: "cluster-backlog-100b", title: "Backlog, 100 B, 3 nodes", job: load.Job{Kind: load.Drain, Size: 100},
			trial: cachedBacklog, systems: readers},
		{name: "cluster-backlog-1k", title: "Backlog, 1 KiB, 3 nodes", job: load.Job{Kind: load.Drain},
			trial: cachedBacklog, systems: readers},
		{name: "model-waiting", title: "8 waiting publishers", job: load.Job{Kind: load.Single, Producers: 8},
			partitions: 8, trial: onKeptTopic, systems: models},
		{name: "model-2500", title: "8 publishers, 2,500/s", job: load.Job{Kind: load.Paced, Producers: 8, Rate: 2500},
			partitions: 8, trial: onKeptTopic, systems: models},
	})
}

func asDeployed(nodes int, rows []*row) []*row {
	for _, r := range rows {
		r.sets, r.nodes = []string{deployedSet}, nodes
	}
	return rows
}

// meterJava runs fn and records the load of a Java producer, whose one compressing thread can limit the rate.
func (e *entrant) meterJava(s *Sample, fn func() error) error {
	if e.java == nil {
		return fn()
	}
	began := time.Now()
	used, err := cpuDuring([]int{e.java.PID()}, fn)
	s.Values[javaCPUsKey] = float64(used.total) / float64(time.Since(began))
	return err
}

// onKeptTopic uses one topic for all rounds, for rows whose topics take long to create.
func onKeptTopic(ctx context.Context, e *entrant, s *Sample) error {
	if e.kept == nil {
		job, err := e.newJob(ctx)
		if err != nil {
			return err
		}
		e.kept = &job
	}
	return e.measureTimedPart(ctx, s, *e.kept)
}

// besidePublisher runs the row's job while another topic gets 100 MB/s. A broker that takes less is overloaded.
func besidePublisher(ctx context.Context, e *entrant, s *Sample) error {
	return e.withJob(ctx, func(quiet load.Job) error {
		return e.withJob(ctx, func(busy load.Job) error {
			g, err := e.client.(load.Library).Open(ctx, load.Job{Kind: load.Publish, Topic: busy.Topic, Size: kib})
			if err != nil {
				return err
			}
			defer g.Close()
			if err := g.Run(primeMessages, nil); err != nil {
				return err
			}
			var ended atomic.Bool
			sent, began := make(chan error, 1), time.Now()
			go func() { sent <- g.RunAt(neighborRate, func() bool { return !ended.Load() }) }()
			err = e.measureTimedPart(ctx, s, quiet)
			rate := float64(g.Completed()-primeMessages) / time.Since(began).Seconds()
			ended.Store(true)
			s.Values = map[string]float64{"other_topic_mb_per_s": rate * kib / 1e6}
			s.Overloaded = s.Overloaded || rate < (1-load.Shortfall)*neighborRate
			s.CPUSecondsPerMillion = 0 // most of it belongs to the other topic
			return errors.Join(err, <-sent)
		})
	})
}

package rows

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/machine"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/systems"
)

const (
	// primeMessages open the connections of the busy topic's producer, and reach every partition.
	primeMessages = 4096
	// javaCPUsKey names, in Sample.Values, the number of CPUs that the Java producer kept busy.
	javaCPUsKey = "java_client_cpus"
	// neighborRate messages of 1 KiB are 100 MB.
	neighborRate = 100e6 / KiB
	// With less idle CPU time than this, latency at a fixed rate is mostly a wait for a CPU.
	leastIdlePercent = 5
)

// deployedRows returns the deployed shapes on one node.
func deployedRows() []*Row {
	var (
		both = []string{systems.Mortard, systems.TLS}
		all  = []string{systems.Mortard, systems.Franz, systems.Kafka}
		java = []string{systems.Java, systems.KafkaJava}
	)
	return asDeployed(1, []*Row{
		{Name: "publish-5000", Title: "Publish 5,000/s", Job: load.Job{Kind: load.Paced, Rate: 5000},
			Systems: append(slices.Clone(all), systems.TLS, systems.KafkaTLS)},
		{Name: "publishers-1000", Title: "1,000 publishers", Job: load.Job{Kind: load.Paced, Rate: 5000, Producers: 1000},
			Systems: append(slices.Clone(all), systems.TLS)},
		{Name: "publishers-1000-waiting", Title: "1,000 waiting publishers",
			Job: load.Job{Kind: load.Single, Producers: 1000}, Systems: both},
		{Name: "groups-50", Title: "50 groups, 100/s", Job: load.Job{Kind: load.Deliver, Rate: 100, Groups: 50},
			Partitions: 1, Systems: all},
		{Name: "groups-50-busy", Title: "50 groups, 500/s", Job: load.Job{Kind: load.Deliver, Rate: 500, Groups: 50},
			Partitions: 1, Systems: []string{systems.Mortard}},
		{Name: "partitions-1000", Title: "1,000 partitions",
			Job:        load.Job{Kind: load.Paced, Rate: 2000, Keyed: true},
			Partitions: 1000, Trial: onKeptTopic, Systems: all},
		{Name: "beside-100mb", Title: "Beside 100 MB/s", Job: load.Job{Kind: load.Deliver, Rate: 500},
			Trial: besidePublisher, Systems: all},
		{Name: "java-lz4", Title: "Java, lz4", Job: load.Job{Kind: load.Publish, Compression: "lz4"}, Systems: java},
		{Name: "java-zstd", Title: "Java, zstd", Job: load.Job{Kind: load.Publish, Compression: "zstd"}, Systems: java},
		{Name: "java-lz4-20000", Title: "Java, lz4, 20,000/s",
			Job: load.Job{Kind: load.Paced, Compression: "lz4", Rate: 20_000}, Systems: java},
	})
}

// deployedClusterRows returns the deployed shapes on three nodes.
func deployedClusterRows() []*Row {
	readers := []string{systems.Batch, systems.LeaderBatch, systems.Mortard, systems.Leader}
	links := []string{systems.Mortard, systems.PeerTLS}
	models := []string{systems.ModelOneShard, systems.ModelEightShards}
	return asDeployed(3, []*Row{
		{Name: "cluster-single", Title: "One at a time, 3 nodes", Job: load.Job{Kind: load.Single},
			Systems: links},
		{Name: "cluster-publish", Title: "Full speed, 3 nodes", Job: load.Job{Kind: load.Publish}, Systems: links},
		{Name: "cluster-publish-5000", Title: "Publish 5,000/s, 3 nodes", Job: load.Job{Kind: load.Paced, Rate: 5000},
			Systems: links},
		{Name: "cluster-backlog-100b", Title: "Backlog, 100 B, 3 nodes", Job: load.Job{Kind: load.Drain, Size: 100},
			Trial: cachedBacklog, Systems: readers},
		{Name: "cluster-backlog-1k", Title: "Backlog, 1 KiB, 3 nodes", Job: load.Job{Kind: load.Drain},
			Trial: cachedBacklog, Systems: readers},
		{Name: "model-waiting", Title: "8 waiting publishers", Job: load.Job{Kind: load.Single, Producers: 8},
			Partitions: 8, Trial: onKeptTopic, Systems: models},
		{Name: "model-2500", Title: "8 publishers, 2,500/s", Job: load.Job{Kind: load.Paced, Producers: 8, Rate: 2500},
			Partitions: 8, Trial: onKeptTopic, Systems: models},
	})
}

func asDeployed(nodes int, rows []*Row) []*Row {
	for _, r := range rows {
		r.sets, r.Nodes = []string{DeployedSet}, nodes
	}
	return rows
}

// meterJava runs fn and records the load of a Java producer, whose one compressing thread can limit the rate.
func (e *Entrant) meterJava(s *results.Sample, fn func() error) error {
	if e.Java == nil {
		return fn()
	}
	began := time.Now()
	used, err := machine.CPUDuring([]int{e.Java.PID()}, fn)
	s.Values[javaCPUsKey] = float64(used.Total) / float64(time.Since(began))
	return err
}

// onKeptTopic uses one topic for all rounds, for rows whose topics take long to create.
func onKeptTopic(ctx context.Context, e *Entrant, s *results.Sample) error {
	if e.kept == nil {
		job, err := e.newJob(ctx)
		if err != nil {
			return err
		}
		e.kept = &job
	}
	return e.MeasureTimedPart(ctx, s, *e.kept)
}

// besidePublisher runs the row's job while another topic gets 100 MB/s. A broker that takes less is overloaded.
func besidePublisher(ctx context.Context, e *Entrant, s *results.Sample) error {
	return e.WithJob(ctx, func(quiet load.Job) error {
		return e.WithJob(ctx, func(busy load.Job) error {
			g, err := e.Client.(load.Library).Open(ctx, load.Job{Kind: load.Publish, Topic: busy.Topic, Size: KiB})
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
			err = e.MeasureTimedPart(ctx, s, quiet)
			rate := float64(g.Completed()-primeMessages) / time.Since(began).Seconds()
			ended.Store(true)
			s.Values = map[string]float64{"other_topic_mb_per_s": rate * KiB / 1e6}
			s.Overloaded = s.Overloaded || rate < (1-load.Shortfall)*neighborRate
			s.CPUSecondsPerMillion = 0 // most of it belongs to the other topic
			return errors.Join(err, <-sent)
		})
	})
}

package bench

import (
	"context"
	"errors"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/bench/internal/load"
)

// The rows of the Versus workload that have the shapes of a deployment.
const (
	steadyRow              = "publish-5000"
	publishersRow          = "publishers-1000"
	waitingRow             = "publishers-1000-waiting"
	groupsRow              = "groups-50"
	busyGroupsRow          = "groups-50-busy"
	widePartitionsRow      = "partitions-1000"
	neighborRow            = "beside-100mb"
	lz4Row                 = "java-lz4"
	zstdRow                = "java-zstd"
	steadyJavaRow          = "java-lz4-20000"
	clusterSingleRow       = "cluster-single"
	smallClusterBacklogRow = "cluster-backlog-100b"
	largeClusterBacklogRow = "cluster-backlog-1k"
	modelWaitingRow        = "model-waiting"
	modelSteadyRow         = "model-2500"
)

const (
	// modelFlush is the time of a flush on the modelled device.
	modelFlush = "500us"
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
		both     = []string{mortardName, tlsSystem}
		viaKafka = []string{franzSystem, kafkaSystem}
		all      = []string{mortardName, franzSystem, kafkaSystem}
		releases = []string{mortardName, releaseName}
		java     = []string{javaSystem, releaseJavaSystem}
	)
	rows := []*row{
		{name: steadyRow, job: load.Job{Kind: load.Paced, Rate: 5000},
			systems: both, others: []string{franzSystem, kafkaSystem, kafkaTLSSystem}},
		{name: publishersRow, job: load.Job{Kind: load.Paced, Rate: 5000, Producers: 1000},
			systems: both, others: viaKafka},
		{name: waitingRow, job: load.Job{Kind: load.Single, Producers: 1000}, others: both},
		{name: groupsRow, job: load.Job{Kind: load.Deliver, Rate: 100, Groups: 50}, partitions: 1,
			systems: releases, others: viaKafka},
		{name: busyGroupsRow, job: load.Job{Kind: load.Deliver, Rate: 500, Groups: 50}, partitions: 1,
			systems: releases},
		{name: widePartitionsRow, job: load.Job{Kind: load.Paced, Rate: 2000, Keyed: true}, partitions: 1000,
			trial: onKeptTopic, others: all},
		{name: neighborRow, job: load.Job{Kind: load.Deliver, Rate: 500}, trial: besidePublisher, others: all},
		{name: lz4Row, job: load.Job{Kind: load.Publish, Compression: "lz4"},
			systems: java, others: []string{kafkaJavaSystem}},
		{name: zstdRow, job: load.Job{Kind: load.Publish, Compression: "zstd"},
			systems: java, others: []string{kafkaJavaSystem}},
		{name: steadyJavaRow, job: load.Job{Kind: load.Paced, Compression: "lz4", Rate: 20_000},
			others: []string{javaSystem, kafkaJavaSystem}},
	}
	return asDeployed(1, rows)
}

// deployedClusterRows returns the deployed shapes on three nodes.
func deployedClusterRows() []*row {
	readers := []string{batchSystem, leaderBatchSystem, mortardName, leaderSystem}
	models := []string{oneShardSystem, eightShardsSystem}
	return asDeployed(3, []*row{
		{name: clusterSingleRow, job: load.Job{Kind: load.Single}, systems: []string{mortardName, peerTLSSystem}},
		{name: smallClusterBacklogRow, job: load.Job{Kind: load.Drain, Size: 100}, trial: cachedBacklog,
			others: readers},
		{name: largeClusterBacklogRow, job: load.Job{Kind: load.Drain}, trial: cachedBacklog, others: readers},
		{name: modelWaitingRow, job: load.Job{Kind: load.Single, Producers: 8}, partitions: 8, trial: onKeptTopic,
			systems: models},
		{name: modelSteadyRow, job: load.Job{Kind: load.Paced, Producers: 8, Rate: 2500}, partitions: 8,
			trial: onKeptTopic, systems: models},
	})
}

// asDeployed marks rows, and gives them messages of 1 KiB and a new topic for each trial by default.
func asDeployed(nodes int, rows []*row) []*row {
	for _, r := range rows {
		r.deployed, r.nodes = true, nodes
		if r.job.Size == 0 {
			r.job.Size = kib
		}
		if r.trial == nil {
			r.trial = func(ctx context.Context, e *entrant, s *Sample) error {
				return e.withJob(ctx, func(job load.Job) error { return e.measureTimedPart(ctx, s, job) })
			}
		}
	}
	return rows
}

// DeployedRows returns those of VersusRows that have the shapes of a deployment.
func DeployedRows() []string { return rowNames(func(r *row) bool { return r.deployed }) }

// measureTimedPart is measure without connection setup and lead-in, which would outweigh a short run of many clients.
func (e *entrant) measureTimedPart(ctx context.Context, s *Sample, job load.Job) error {
	if s.Round == 1 && (e.host.jvm != nil || e.java != nil) {
		job.LeadIn += 2 * job.Duration // a JVM may compile again for a new shape of the load that warmed it up
	}
	var progress atomic.Uint64
	var used time.Duration
	job.Group, job.Meter = e.newName(), func(timed func() error) error {
		runtime.GC() // the garbage of the setup
		stop, err := e.profileClient(s)
		if err != nil {
			return err
		}
		return errors.Join(e.r.measure(e.host, s, progress.Load, func() (err error) {
			used, err = cpuDuring(e.host.pids(), func() error { return e.meterJava(s, timed) })
			return err
		}), stop())
	}
	res, err := e.client.Run(ctx, job, &progress)
	if err != nil {
		return err
	}
	s.setResult(res)
	s.CPUSecondsPerMillion = used.Seconds() / float64(res.Messages) * 1e6
	s.Overloaded = s.Overloaded || job.Rate > 0 && s.CPU.idlePercent() < leastIdlePercent
	return nil
}

// meterJava runs fn and records the load of a Java producer, whose one compressing thread can limit the rate.
func (e *entrant) meterJava(s *Sample, fn func() error) error {
	if e.java == nil {
		return fn()
	}
	began := time.Now()
	used, err := cpuDuring([]int{e.java.PID()}, fn)
	s.Values = map[string]float64{javaCPUsKey: float64(used) / float64(time.Since(began))}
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
			if err := g.Run(batchWindow, nil); err != nil {
				return err
			}
			var ended atomic.Bool
			sent, began := make(chan error, 1), time.Now()
			go func() { sent <- g.RunAt(neighborRate, func() bool { return !ended.Load() }) }()
			err = e.measureTimedPart(ctx, s, quiet)
			rate := float64(g.Completed()-batchWindow) / time.Since(began).Seconds()
			ended.Store(true)
			s.Values = map[string]float64{"other_topic_mb_per_s": rate * kib / 1e6}
			s.Overloaded = s.Overloaded || rate < (1-load.Shortfall)*neighborRate
			s.CPUSecondsPerMillion = 0 // most of it belongs to the other topic
			return errors.Join(err, <-sent)
		})
	})
}

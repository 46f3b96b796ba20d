package admin

import (
	"strconv"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mortarmq/mortarmq/internal/stat"
)

func histogram(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("mortarmq_"+name, help, labels, nil)
}

var (
	publishLatency = histogram("publish_latency_seconds", "Time from reading a publish request to handing its OK to "+
		"the connection.", "shard")
	publishStage = histogram("publish_stage_seconds", "Time of publish requests by stage: queue, flush, quorum or "+
		"response. The flush and quorum stages begin together and overlap.", "shard", "stage")
	deliveryLatency = histogram("delivery_latency_seconds", "Time from the commit of a message to its delivery to a "+
		"waiting consumer. Backlogs, delays and retries are not counted.", "shard")
	journalFlush = histogram("journal_flush_seconds",
		"Time until a round is on this node's disk, on leaders and followers alike.", "shard")
	followerAck = histogram("replica_ack_seconds", "Time from sealing a round until a follower acknowledges it as "+
		"durable. It grows only on the leader.", "shard", "peer")
	finePublishLatency = histogram("publish_latency_fine_seconds",
		"mortarmq_publish_latency_seconds of all shards, in fine buckets.")
	fineDeliveryLatency = histogram("delivery_latency_fine_seconds",
		"mortarmq_delivery_latency_seconds of all shards, in fine buckets.")
	slowCommits = counter("slow_commits_total",
		"Commits and flushes that took longer than slow_commit_ms, by their longest stage.", "shard", "stage")
	journalStalls = counter("journal_stalls_total",
		"Journal writes that stalled on this node's disk. The threshold is between 50 and 75 ms.", "shard")
	journalStalledTime = counter("journal_stalled_seconds_total",
		"Time spent in stalled journal writes, including one in progress. Pauses of the process do not count.", "shard")
	journalCurrentStall = gauge("journal_current_stall_seconds",
		"Age of the journal write in progress if it has stalled, or 0.", "shard")
	backgroundWork = counter("background_work_total", "Background work by kind: writeback (passes), sweep, "+
		"checkpoint, segment_roll (new segments, including a partition's first) or removal (files).", "shard", "work")
	backgroundWorkTime = counter("background_work_seconds_total",
		"Time for which a kind of background work had an operation in flight at the disk.", "shard", "work")
)

// diagnosticsCollector needs no snapshot, so its metrics are served even if the engine does not respond.
type diagnosticsCollector struct{ Diagnostics }

// Describe implements prometheus.Collector.
func (diagnosticsCollector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (c diagnosticsCollector) Collect(ch chan<- prometheus.Metric) {
	e := newEmitter(ch)
	for _, counter := range c.Counters() {
		e.extra(&counter)
	}
	totals := c.Latency().Totals()
	e.fineHistogram(finePublishLatency, totals.Publish)
	e.fineHistogram(fineDeliveryLatency, totals.Delivery)
	for i, s := range c.Latency().Shards() {
		shard := strconv.Itoa(i)
		e.histogram(publishLatency, &s.Publish, shard)
		e.histogram(deliveryLatency, &s.Delivery, shard)
		e.histogram(journalFlush, &s.Flush, shard)
		stalls := s.DiskStalls.Load()
		e.emit(journalStalls, float64(stalls.Count), shard)
		e.emit(journalStalledTime, stalls.Total.Seconds(), shard)
		e.emit(journalCurrentStall, stalls.Current.Seconds(), shard)
		for stage := range stat.Stages {
			e.histogram(publishStage, &s.Stages[stage], shard, stage.String())
			e.emit(slowCommits, float64(s.Slow[stage].Load()), shard, stage.String())
		}
		for _, work := range stat.Works {
			count, atDisk := s.Work.Load(work)
			e.emit(backgroundWork, float64(count), shard, work.String())
			e.emit(backgroundWorkTime, atDisk.Seconds(), shard, work.String())
		}
		for peer, h := range s.Followers() {
			e.histogram(followerAck, h, shard, peer)
		}
	}
}

// histogram emits the buckets that double in width. They must never change, because queries sum them across releases.
func (e *emitter) histogram(desc *prometheus.Desc, h *stat.Histogram, labels ...string) {
	e.distribution(desc, h.Load(), stat.BucketsPerDoubling, labels)
}

func (e *emitter) fineHistogram(desc *prometheus.Desc, d stat.Distribution, labels ...string) {
	e.distribution(desc, d, 1, labels)
}

// distribution emits every step-th bound of d.
func (e *emitter) distribution(desc *prometheus.Desc, d stat.Distribution, step int, labels []string) {
	buckets, cumulative := make(map[float64]uint64, stat.Buckets/step+1), uint64(0)
	for i := range stat.Buckets {
		cumulative += d.Counts[i]
		if i%step == 0 {
			buckets[float64(stat.Bound(i))/1e9] = cumulative // Duration.Seconds rounds twice, which shows in the label
		}
	}
	e.ch <- prometheus.MustNewConstHistogram(desc, d.Count(), float64(d.Micros)/1e6, buckets, labels...)
}

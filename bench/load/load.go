// Package load puts the same load on different brokers through their client libraries. A [Library] adapts one library;
// the loops that publish, consume and take the time are shared by all of them.
package load

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// Kind is a pattern of load.
type Kind string

// The kinds of load.
const (
	// Publish sends at full speed, for Job.Duration or until Job.Count messages are sent, whichever is set and first.
	Publish Kind = "publish"
	// Single sends one message at a time for Job.Duration. Latency ends at the broker's response.
	Single Kind = "single"
	// Paced sends Job.Rate messages per second for Job.Duration. Latency starts when a message was due and ends at
	// the broker's response.
	Paced Kind = "paced"
	// Stream sends at full speed for Job.Duration while a group consumes. The time runs until the last delivery.
	Stream Kind = "stream"
	// Deliver is Paced with Job.Groups. It counts deliveries, and latency ends when a consumer has the message.
	Deliver Kind = "deliver"
	// Drain reads Job.Count stored messages as the only member of a new group, and acknowledges them. The time runs
	// from the assignment of partitions to the last message. franz-go also reads without a Job.Group.
	Drain Kind = "drain"
)

// Topic is what a job publishes to or reads.
type Topic struct {
	Name       string
	Partitions int
	// Retention, if set, is the age at which messages are removed. Only a Library applies it.
	Retention time.Duration
}

// createLimit is how long the creation of a topic may take: 3 minutes for 10,000 partitions.
func (t Topic) createLimit() time.Duration {
	const perPartition = 12 * time.Millisecond
	return patience + time.Duration(t.Partitions)*perPartition
}

// Job is one measurement. Its Kind says which fields apply.
type Job struct {
	Kind  Kind
	Topic Topic
	Group string
	// Size is the length of a value in bytes, at least 8. Keyed gives each message one of keyCount keys.
	Size  int
	Keyed bool
	// RoundRobin sends each message to the next partition. It needs a Library, a single producer and no keys.
	RoundRobin bool
	Rate       float64
	Count      uint64
	// LeadIn is load before Duration that is not timed.
	LeadIn, Duration time.Duration
	// Producers and Groups are 1 by default, and each has its own client. Each of several producers writes to one
	// partition.
	Producers, Groups int
	// Window, if set, is the number of messages in flight. Only the Go client and NATS apply it.
	Window int
	// Compression is one of Kafka's codecs. Only the Java producer applies it.
	Compression string
	// Workers, if set, makes each group a work queue with so many workers. Each has a connection of its own and
	// WorkerHandlers handlers. Only the Go client and NATS have them.
	Workers int
	// Handlers, if set, replaces WorkerHandlers.
	Handlers int
	// Retry makes each job of a work queue fail at its first attempt. The queue must exist, and retry after RetryDelay.
	Retry bool
	// Text makes the values letters instead of random bytes. It excludes Deliver.
	Text bool
	// Delay is that of each message. Once gives each an id, by which the broker deduplicates. Transactional prepares
	// each and then commits it. The last two need a Single job, and an interface that has them.
	Delay               time.Duration
	Once, Transactional bool
	// Failover prepares a Deliver job with one producer, one group and no keys for a change of leader: only the first
	// delivery of each message counts.
	Failover bool
	// Meter, if set, runs the timed part of any job but a Drain or Transact, so that it can measure that part
	// without connection setup and lead-in.
	Meter func(timed func() error) error
}

const (
	// RetryDelay is the shortest that a queue can have.
	RetryDelay = 10 * time.Millisecond
	// onceWindow is how long the broker keeps the id of a message with Job.Once.
	onceWindow = time.Minute
)

// handlers returns the number of jobs that each worker runs at once.
func (j Job) handlers() int { return cmp.Or(j.Handlers, WorkerHandlers) }

// fails reports whether a handler is to fail in an attempt, which counts from 1.
func (j Job) fails(attempt int) bool { return j.Retry && attempt == 1 }

// Timed runs the job's timed part.
func (j Job) Timed(part func() error) error {
	if j.Meter == nil {
		return part()
	}
	return j.Meter(part)
}

// groups returns the number of groups that read while the job publishes.
func (j Job) groups() int {
	if j.Kind == Paced {
		return 0
	}
	return max(1, j.Groups)
}

// Result is the outcome of a job.
type Result struct {
	// Messages were completed during Elapsed. Total also includes the lead-in.
	Messages, Total uint64
	Elapsed         time.Duration
	// Latency is in nanoseconds. Publish, Stream and Drain have none.
	Latency *hdrhistogram.Histogram
	// PublishLatency ends at the broker's response. Only Deliver has it, and only with a Library.
	PublishLatency *hdrhistogram.Histogram
	// Timeline has the latencies of a Paced or Deliver job in the order of completion, and Began is when its first
	// message was due. Only a Library sets them.
	Timeline []time.Duration
	Began    time.Time
	// Overloaded says that the broker did not keep up with a fixed rate.
	Overloaded bool
}

// Client runs jobs against one broker, one at a time.
type Client interface {
	// Create returns when the topic accepts messages.
	Create(ctx context.Context, t Topic) error
	Delete(ctx context.Context, t Topic) error
	// Run adds completed messages to progress, which other goroutines may read.
	Run(ctx context.Context, job Job, progress *atomic.Uint64) (Result, error)
}

// NewHistogram returns an empty histogram for Result.Latency.
func NewHistogram() *hdrhistogram.Histogram { return hdrhistogram.New(1, int64(time.Minute), 3) }

// Record adds a latency to a histogram from NewHistogram; more than a minute counts as a minute.
func Record(h *hdrhistogram.Histogram, d time.Duration) {
	_ = h.RecordValue(int64(min(max(d, 1), time.Minute))) // it fails only for a value out of range
}

package share

import (
	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/net/internal/workqueue"
	"github.com/mortarmq/mortarmq/net/kafka/internal/record"
)

const (
	// minSampledBytes is the estimated size of a response below which the codecSampler takes no sample, because a
	// sample costs a read of the log.
	minSampledBytes = 4 << 10
	// maxSampleInterval is the largest number of responses between two samples.
	maxSampleInterval = 64
)

// codecSampler chooses the compression codec for a topic's responses. It uses the codec that the producers chose, as
// consumers of Kafka would get it. A work queue delivers single messages without their batches, so the sampler
// occasionally reads a batch from the log to find the codec.
type codecSampler struct {
	codec batch.Codec
	// interval is the number of responses between samples, and doubles while the samples agree. responsesToSkip counts
	// down to the next sample.
	interval, responsesToSkip int
}

// sampleIfDue is called with the records of each response. If a sample is due, it reads the codec of one record's batch
// and updates c.codec.
func (c *codecSampler) sampleIfDue(e *engine.Engine, t *port.Topic, records []workqueue.Record) {
	r := &records[len(records)/2]
	if len(records)*record.MaxShareFetchLen(&r.Stored) < minSampledBytes {
		return
	}
	if c.responsesToSkip > 0 {
		c.responsesToSkip--
		return
	}
	if codec, ok := storedCodec(e, t, r); ok && codec != c.codec {
		c.codec, c.interval = codec, 0
	}
	c.interval = min(max(2*c.interval, 1), maxSampleInterval)
	c.responsesToSkip = c.interval - 1
}

// readDoneSignal is closed when its read has finished.
type readDoneSignal chan struct{}

func (s readDoneSignal) ReadDone(*engine.Read) { close(s) }

// storedCodec returns the codec of the stored batch that contains r. ok is false if the batch cannot be read from the
// log.
func storedCodec(e *engine.Engine, t *port.Topic, r *workqueue.Record) (codec batch.Codec, ok bool) {
	done := make(readDoneSignal)
	read := engine.Read{Topic: t, Partition: r.Partition, From: r.Sequence, MaxBytes: 1, Sink: done}
	in := e.NewIngress()
	in.Read(&read)
	if in.Flush() {
		in.Lend()
	}
	<-done
	defer read.Release()
	if read.Code != 0 || len(read.Records) == 0 {
		return batch.None, false
	}
	return record.CodecOf(read.Records), true
}

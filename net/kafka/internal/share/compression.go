package share

import (
	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/workqueue"
	"github.com/mortarmq/mortarmq/net/kafka/internal/record"
)

const (
	// minSampledBytes is the least that a response must have for its codec to be worth a read.
	minSampledBytes = 4 << 10
	// maxSampleInterval is the most responses from one sample to the next.
	maxSampleInterval = 64
)

// codecSampler chooses the codec of a topic's responses. A work queue delivers single messages, without their batches,
// so it samples the log. It follows the producers' choice, which Kafka would make consumers read too.
type codecSampler struct {
	codec batch.Codec
	// The interval doubles while the samples agree. skip counts the responses before the next one.
	interval, skip int
}

// observe updates the codec for a response with these records, if a sample is due.
func (c *codecSampler) observe(e *engine.Engine, t *coord.Topic, records []workqueue.Record) {
	r := &records[len(records)/2]
	if len(records)*record.MaxAcquiredLen(&r.Stored) < minSampledBytes {
		return
	}
	if c.skip > 0 {
		c.skip--
		return
	}
	if codec, ok := storedCodec(e, t, r); ok && codec != c.codec {
		c.codec, c.interval = codec, 0
	}
	c.interval = min(max(2*c.interval, 1), maxSampleInterval)
	c.skip = c.interval - 1
}

// readSignal is closed when its read has finished.
type readSignal chan struct{}

func (s readSignal) ReadDone(*engine.Read) { close(s) }

// storedCodec returns the codec of the batch that contains r. ok is false if the log no longer has one.
func storedCodec(e *engine.Engine, t *coord.Topic, r *workqueue.Record) (codec batch.Codec, ok bool) {
	done := make(readSignal)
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

package kafka

import (
	"errors"
	"fmt"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/internal/importwire"
	"github.com/mortarmq/mortarmq/internal/kafkatxn"
	"github.com/mortarmq/mortarmq/internal/waits"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/record"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	firstFlexibleProduceVersion = 9
	acksAll                     = -1
	// maxPresizedBatches bounds the batches for which memory is taken before they are decoded.
	maxPresizedBatches = 128
	// congestionPause is how long a connection waits before it checks a shard's full queue again.
	congestionPause    = time.Millisecond
	outOfOrderText     = "the batch is neither the producer's next one nor one of its last five"
	outcomeUnknownText = "this node stopped leading before the batch was confirmed; it may have been stored"
)

var errMissingKey = errors.New("the topic is compacted, so every record needs a key")

// pendingProduce is a Produce request in progress.
type pendingProduce struct {
	requestHeader
	conn            *conn
	engine          *engine.Engine
	acks            int16
	transactionalID string
	// batches is from producedBatchLists, and returns there when the request leaves the pipeline.
	batches []producedBatch
	// partitionsToAdd has the partitions that the request adds to its transaction.
	partitionsToAdd []kafkatxn.Partition
	// admittedAt is when the request was completely read and had passed the user's quota. Its latency is measured from
	// then.
	admittedAt time.Time

	frame          *[]byte
	reservedMemory reservation
	// batchMemory is for the field batches, which is kept until the response is built.
	batchMemory reservation
	// unfinishedBatchCount counts the batches that the engine has not finished, plus one until all batches are
	// submitted.
	unfinishedBatchCount atomic.Int32
	finished             atomic.Bool
	// mustReconnect is set if the connection must be closed after the response; see ApproveSkip.
	mustReconnect atomic.Bool
	// watchdogDeadline starts when the request is submitted. From then on, acks and the names of its partitions do not
	// change.
	watchdogDeadline tickDeadline
}

var producedBatchLists listPool[producedBatch]

// producedBatch is the part of a request for one partition.
type producedBatch struct {
	port.Append
	topic             string
	partition         int32
	records           []byte // in the frame
	wireBytes         int
	decompressedBytes int // the size of the decompressed records
	messageCount      int
	// imported is set if the batch comes from the importer and so has an importwire.Entry. importEntry is then the
	// encoded entry, and points into the frame.
	imported    bool
	importEntry []byte
	// usesAppendTime is set if the batch gets LogAppendTime.
	usesAppendTime bool
	// txnCaller identifies the producer to the transaction coordinator. It is nil unless the batch is transactional.
	txnCaller *kafkatxn.Caller
	// split is nil unless the batch's messages are due at different times.
	split *splitBatch
	// errorCode and errorMessage are set if the batch was refused before it reached the engine. invalidRecord is set if
	// one record is to blame.
	errorCode     int16
	errorMessage  string
	invalidRecord *record.ScheduleError
}

func (c *conn) readProduce(h requestHeader, size int) (err error) {
	r := &pendingProduce{requestHeader: h, conn: c}
	c.acquirePipelineSlot()
	c.pipeline.push(r)
	r.unfinishedBatchCount.Store(1)
	defer r.Appended(nil)
	r.reservedMemory, err = c.reserveMemory(size, produceBudgetFor(size), frameCapacity(size))
	if err != nil {
		return err
	}
	r.frame = getFrame(size)
	frame := *r.frame
	if err := c.readFrame(frame, r.reservedMemory); err != nil {
		return err
	}
	if err := r.decode(c.beginRequest(h, frame, h.version >= firstFlexibleProduceVersion)); err != nil {
		r.acks, r.batches = 0, nil
		return err
	}
	r.chargeBatches()
	for wait := c.Session.AdmitPublish(size); wait > 0; wait = c.Session.AdmitPublish(size) {
		if err := c.pauseReading(min(wait, time.Second)); err != nil {
			r.acks, r.batches = 0, nil
			return err
		}
		c.RefreshView()
	}
	c.awaitElection()
	c.s.watchdog.startDeadline(&r.watchdogDeadline, c.View.Writable)
	r.admittedAt = time.Now()
	r.submit()
	for i := range r.batches {
		if r.batches[i].errorCode != 0 {
			r.batches[i].records = nil // it would keep the frame after its memory is released
			c.pipeline.hadRefusal.Store(true)
		}
	}
	return nil
}

// pauseReading stops reading the connection for a while, which is how producers are slowed down.
func (c *conn) pauseReading(d time.Duration) error {
	c.flushIngress()
	return ctxtime.Sleep(c.Context, d)
}

// decode reads the request's body. It does not use kmsg, which allocates an array for the declared length before it has
// seen the elements. At the size limit of Produce, that could be gigabytes.
func (r *pendingProduce) decode(body wireReader) error {
	if r.version >= 3 {
		r.transactionalID = string(body.string())
	}
	r.acks = body.int16()
	body.int32() // the timeout; quorum_timeout_ms applies instead
	for topics := body.length(); topics > 0 && !body.malformed; topics-- {
		topic := string(body.string())
		if len(topic) > protocol.MaxTopicLen {
			return badRequestError("Produce names a topic of %d bytes", len(topic))
		}
		n := body.length()
		// The declared length is trusted only as far as the rest of the request could hold batches.
		expected := min(n, int64(len(body.rest)/record.HeaderLen), maxPresizedBatches)
		r.batches = producedBatchLists.grow(r.batches, int(expected))
		for ; n > 0 && !body.malformed; n-- {
			if len(r.batches) == maxProduceBatches {
				return badRequestError("Produce has more than %d partitions", maxProduceBatches)
			}
			b := producedBatch{topic: topic, partition: body.int32(), records: body.bytes()}
			b.importEntry, b.imported = body.findTag(importwire.Tag)
			r.batches = append(producedBatchLists.grow(r.batches, 1), b)
		}
		body.skipTags()
	}
	body.skipTags()
	if body.malformed {
		return badRequestError("Produce version %d is malformed", r.version)
	}
	return nil
}

// submit checks each batch and hands it to its shard.
func (r *pendingProduce) submit() {
	c, inflatable := r.conn, maxInflatedBytes
	r.engine = c.View.Engine
	var topic *port.Topic
	var code int16
	var text string
	var waiting []*producedBatch // the batches from the first one whose partition is not in the transaction yet
	for i := range r.batches {
		b := &r.batches[i]
		if i == 0 || b.topic != r.batches[i-1].topic {
			topic, code, text = r.checkTopic(b.topic)
		}
		b.errorCode, b.errorMessage = c.checkPartition(topic, code, b.partition, noEpoch), text
		if b.errorCode != 0 {
			continue
		}
		b.errorCode, b.errorMessage = c.prepareAppend(b, topic, &inflatable)
		if b.errorCode != 0 {
			continue
		}
		if b.Transactional {
			b.errorCode, b.errorMessage = r.checkTransactional(b)
			if b.errorCode != 0 {
				continue
			}
		}
		if len(r.partitionsToAdd) == 0 {
			r.enqueueBatch(b)
		} else {
			waiting = append(waiting, b)
		}
	}
	if len(waiting) == 0 {
		return
	}
	code, text = r.addPartitionsToTxn(*waiting[0].txnCaller)
	for _, b := range waiting {
		if code != 0 && b.Transactional {
			b.errorCode, b.errorMessage = code, text
		} else {
			r.enqueueBatch(b)
		}
	}
}

// enqueueBatch queues a checked batch for its shard.
func (r *pendingProduce) enqueueBatch(b *producedBatch) {
	c := r.conn
	if r.acks == acksAll {
		b.Durability = protocol.DurabilityQuorum
	}
	b.Sink = r
	if b.split != nil {
		b.errorCode, b.errorMessage = b.split.makeParts(r, b)
		if b.errorCode != 0 {
			return
		}
	}
	for !c.ensureIngress().Admits(&b.Append) && c.pauseReading(congestionPause) == nil {
	}
	r.unfinishedBatchCount.Add(1)
	in := c.ensureIngress()
	in.Backdate(time.Since(r.admittedAt))
	in.Append(&b.Append)
	// A highly compressed batch counts as half its decompressed size. The queue is then flushed sooner, so that the
	// disk write overlaps with decompressing the next batches.
	c.socket.queuedBytes += max(b.wireBytes, b.decompressedBytes/2)
}

func (r *pendingProduce) checkTopic(name string) (t *port.Topic, code int16, text string) {
	switch t, code = r.conn.topicOnLeader(name, access.Publish); {
	case r.acks < acksAll || r.acks > 1:
		return nil, api.ErrInvalidRequiredAcks, "acks must be -1, 0 or 1"
	case code != 0:
		return nil, code, ""
	}
	return t, 0, ""
}

// prepareAppend fills in b.Append, or returns why the batch is refused. *inflatable is how many more bytes the request
// may decompress to.
func (c *conn) prepareAppend(b *producedBatch, t *port.Topic, inflatable *int) (code int16, text string) {
	b.Topic, b.Partition = t, api.LocalPartition(t, b.partition)
	if b.imported {
		if code, text = b.decodeImportEntry(&c.Call); code != 0 || b.Import.Gap > 0 {
			return code, text
		}
	} else if t.Settings.Import.Copying() {
		return api.ErrNotEnoughReplicas, waits.ImportingText
	}
	if err := c.convertRecords(b, t, inflatable); err != nil {
		return batchErrorCode(err), err.Error()
	}
	return 0, ""
}

// convertRecords verifies b.records and converts them to the stored format. The topic's limits on batch size and
// timestamps do not apply to an imported batch, because the source cluster has already accepted it. Nor do its headers
// delay it.
func (c *conn) convertRecords(b *producedBatch, t *port.Topic, inflatable *int) error {
	records := b.records
	b.wireBytes, b.records = len(records), nil
	if text := t.Settings.Kafka.Get(maxMessageBytesConfig); text != "" && !b.imported {
		if limit, err := strconv.Atoi(text); err == nil && b.wireBytes > limit && record.IsSingleBatch(records) {
			return tooLargeError("the batch has %d bytes, and the topic's %s is %d",
				b.wireBytes, maxMessageBytesConfig, limit)
		}
	}
	var scratch *[]byte
	if record.IsCompressed(records) {
		if *inflatable <= 0 {
			return tooLargeError("the request exceeds %d bytes when decompressed", maxInflatedBytes)
		}
		slot := c.s.memory.decompression.take(len(records))
		defer func() { <-slot }()
		scratch = inflateBuffers.Get().(*[]byte)
		defer inflateBuffers.Put(scratch)
	}
	var p record.ProducedBatch
	limits := batch.Limits{KeyLen: t.Settings.KeyLimit(), RawLen: *inflatable}
	var err error
	if b.imported {
		err = p.VerifyAndConvertSparse(records, limits, scratch)
	} else {
		err = p.VerifyAndConvert(records, limits, scratch)
	}
	if *inflatable -= p.RawLen; err != nil {
		return err
	}
	b.messageCount, b.decompressedBytes = p.Count, p.RawLen
	if b.imported {
		b.Batch, b.usesAppendTime = p.Batch, p.HasAppendTime
		b.Flags = p.ImportedRecordFlags(int64(b.Import.TimeMs), scratch)
		return nil
	}
	if err := checkTimeAhead(t, p.MaxTimeMs, c.View.Clock); err != nil {
		return err
	}
	if p.HasNullKey && t.Settings.Compaction == metadata.Compacting && !t.SkipsKafkaChecks {
		return errMissingKey
	}
	if p.HasScheduleHeaders {
		if err := c.scheduleBatch(b, &p); err != nil {
			return err
		}
	}
	b.Batch, b.Transactional, b.usesAppendTime = p.Batch, p.Transactional, usesAppendTime(t)
	b.Flags = p.RecordFlags(b.usesAppendTime)
	if from := p.Producer; from.ID >= 0 {
		id := uint64(from.ID) | engine.KafkaProducerBit
		b.Producer = port.EpochProducer{ID: id, Epoch: uint16(from.Epoch), Sequence: uint32(from.Sequence)}
	}
	return nil
}

// Appended implements port.AppendSink.
func (r *pendingProduce) Appended(a *port.Append) {
	if a != nil {
		a.Batch = nil
		if a.Code != 0 {
			r.conn.pipeline.hadRefusal.Store(true)
		}
	}
	if r.unfinishedBatchCount.Add(-1) > 0 {
		return
	}
	// Release the memory now, because the client may be slow to read the response.
	r.reservedMemory.release()
	if r.frame != nil {
		putFrame(r.frame)
		r.frame = nil
	}
	r.finished.Store(true)
	if p := &r.conn.pipeline; !p.runningInline.Load() {
		signal(p.wake)
	}
}

// buildResponse returns the response to a finished request and updates the counters. ok is set if every batch was
// stored. The caller releases the response.
func (r *pendingProduce) buildResponse() (resp *produceResponse, ok bool) {
	resp, ok = newProduceResponse(len(r.batches)), true
	counters := &r.conn.s.counters
	for i := range r.batches {
		b := &r.batches[i]
		out := kmsg.NewProduceResponseTopicPartition()
		out.Partition, out.BaseOffset = b.partition, -1
		if b.Code == protocol.CodeTxUnknown {
			b.errorCode, b.errorMessage = r.transactionStateError(b)
		} else if b.errorCode == 0 {
			b.errorCode, b.errorMessage = appendErrorCode(&b.Append), b.Text
		}
		if b.Code == protocol.CodeSeqGap && r.mustReconnect.Load() {
			b.errorCode, b.errorMessage = api.ErrNotEnoughReplicas, resendAfterRestoreText
		}
		if b.errorCode == 0 && b.Resent {
			b.errorCode = confirmResend(r.engine, b)
		}
		if b.errorCode == api.ErrOutOfOrderSequenceNumber && !b.imported {
			b.errorMessage = outOfOrderText
		}
		if b.errorCode == 0 || b.errorCode == api.ErrOutOfOrderSequenceNumber ||
			b.errorCode == api.ErrInvalidProducerEpoch {
			out.LogStartOffset = int64(r.engine.FirstSequence(b.Topic, b.Partition)) - 1
		}
		out.ErrorCode = b.errorCode
		if b.errorCode == 0 {
			out.BaseOffset = int64(b.First) - 1
			if b.usesAppendTime {
				out.LogAppendTime = int64(appendTimeOf(r.engine, b))
			}
			if b.SkippedLost {
				logProducerResumed(r.conn.s.opts.Logger, b)
			}
			counters.producedMessages.Add(uint64(b.messageCount))
			counters.producedBytes.Add(uint64(b.wireBytes))
		} else {
			ok = false
			counters.refusedBatches.Add(1)
			counters.refusals.Note(b.Code, b.errorMessage)
			if b.errorMessage != "" {
				out.ErrorMessage = &b.errorMessage
			}
			if b.invalidRecord != nil {
				out.ErrorRecords = []kmsg.ProduceResponseTopicPartitionErrorRecord{
					{RelativeOffset: int32(b.invalidRecord.Index), ErrorMessage: &b.errorMessage},
				}
			}
		}
		resp.add(b.topic, out)
	}
	if !ok {
		r.addLeaderHints(&resp.ProduceResponse)
	}
	return resp, ok
}

// responseSoFar returns a response without waiting. If the request is unfinished, all its batches time out.
func (r *pendingProduce) responseSoFar() *produceResponse {
	if r.finished.Load() {
		resp, _ := r.buildResponse()
		return resp
	}
	resp, out := newProduceResponse(len(r.batches)), kmsg.NewProduceResponseTopicPartition()
	out.BaseOffset, out.ErrorCode, out.ErrorMessage = -1, api.ErrRequestTimedOut, new(outcomeUnknownText)
	for i := range r.batches {
		out.Partition = r.batches[i].partition
		resp.add(r.batches[i].topic, out)
	}
	r.conn.s.counters.refusedBatches.Add(uint64(len(r.batches)))
	return resp
}

func tooLargeError(format string, args ...any) error {
	return &batch.Error{Code: protocol.CodeBatchTooLarge, Reason: fmt.Sprintf(format, args...)}
}

func batchErrorCode(err error) int16 {
	switch {
	case errors.Is(err, record.ErrCorrupt):
		return api.ErrCorruptMessage
	case errors.Is(err, errFutureTimestamp):
		return api.ErrInvalidTimestamp
	case errors.Is(err, batch.ErrCompression):
		// Kafka returns the same code. Clients would retry CORRUPT_MESSAGE, which cannot help because the checksum was
		// right.
		return api.ErrUnknownServerError
	case errors.Is(err, protocol.CodeBatchTooLarge):
		return api.ErrMessageTooLarge
	}
	return api.ErrInvalidRecord
}

func appendErrorCode(a *port.Append) int16 {
	if a.Uncertain {
		return api.ErrRequestTimedOut
	}
	switch a.Code { //nolint:exhaustive // the other codes mean that there is no quorum
	case 0:
		return 0
	case protocol.CodeUnknownTopic:
		return api.ErrUnknownTopicOrPartition
	case protocol.CodeStaleLeaderEpoch:
		return api.ErrNotLeaderOrFollower
	case protocol.CodeStorageHighWatermark, protocol.CodeInternal:
		return api.ErrKafkaStorageError
	case protocol.CodeQuotaExceeded:
		return api.ErrPolicyViolation
	case protocol.CodeInvalidTopic:
		return importwire.ErrNotCopying
	case protocol.CodeSeqGap:
		return api.ErrOutOfOrderSequenceNumber
	case protocol.CodeProducerEpochStale:
		return api.ErrInvalidProducerEpoch
	}
	return api.ErrNotEnoughReplicas
}

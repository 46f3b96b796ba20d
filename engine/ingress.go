package engine

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/internal/waits"
	"github.com/mortarmq/mortarmq/protocol"
)

// maxRequestBatchBytes and maxBatchRequests bound a batch of requests other than publishes. A full batch is submitted
// at once, without waiting for Flush.
const (
	maxRequestBatchBytes = 256 << 10
	maxBatchRequests     = 4096
)

// Ingress is the entry point for the requests of one event loop. It makes the checks that need no shard state, and
// passes the requests in batches to the shards, the delivery loops and the coordinator. Only the event loop's goroutine
// may use it.
type Ingress struct {
	engine                *Engine
	publishBatchesByShard []shard.Batch // by shard
	router                *port.Router
	// roundRobinCounter assigns messages that have neither key nor producer to the partitions, round-robin.
	roundRobinCounter uint32
	// hasInlineShardWork and hasInlineCoordWork are set when Flush has queued a batch for a shard, or for the
	// coordinator, without waking its thread. Lend then runs that work on the caller's thread.
	hasInlineShardWork, hasInlineCoordWork bool
	// nextPublishReadAt is when the next publish was read from its connection. 0 means the current time; see Backdate.
	nextPublishReadAt time.Duration
	// onceReadAt is when the first PUB_ONCE since the last Flush was read, or 0.
	onceReadAt time.Duration
	// errFrameBuffer holds an error response while it is passed to the client.
	errFrameBuffer []byte
}

// NewIngress returns an Ingress for one event loop.
func (e *Engine) NewIngress() *Ingress {
	return &Ingress{engine: e, publishBatchesByShard: make([]shard.Batch, len(e.shards)), router: e.coord.NewRouter()}
}

// Publish handles a PUB request. It copies p's key and value, so the caller may reuse p as soon as it returns. The
// response comes through c.Complete(req, ...), possibly before Publish returns.
func (in *Ingress) Publish(c port.Client, req uint64, p *protocol.Pub) {
	in.PublishOwned(c, req, p, nil)
}

// PublishOwned is like Publish, but does not copy p's key and value. They must stay valid until the engine calls
// own.Release, which it does exactly once.
func (in *Ingress) PublishOwned(c port.Client, req uint64, p *protocol.Pub, own port.Releaser) {
	in.publish(c, req, protocol.OpPub, protocol.UnknownIncarnation, p, own)
}

// publish checks a PUB or PUB_BATCH and adds it to the batch for its shard.
func (in *Ingress) publish(
	c port.Client, req uint64, op protocol.Op, incarnation uint64, p *protocol.Pub, own port.Releaser,
) {
	topic, partition, code, text := in.resolvePartition(p)
	if code == 0 && topic.Settings.Compacted() && redrivesToAllGroups(op, p) {
		code, text = protocol.CodeInvalidTopic, compactedRedriveText
	}
	var i int
	if code == 0 {
		i = in.engine.shardIndex(p.TopicID, partition)
		code, text = in.engine.shards[i].CheckAdmission(p.TopicID, len(p.Key)+len(p.Value))
	}
	switch named := incarnation != protocol.UnknownIncarnation; {
	case topic == nil:
	case named && incarnation != topic.Incarnation:
		code, text = protocol.CodeUnknownTopic, port.TopicDeletedText
	case !named && topic.RefuseStale(c, req, op), topic.Route != nil && in.engine.coord.RefuseShare(topic, c, req, op):
		if own != nil {
			own.Release()
		}
		return
	}
	if code != 0 {
		in.refuse(c, req, op, own, code, text)
		return
	}
	in.engine.shards[i].AddPublish(in.batchForNextPublish(i), c, req, op, topic, partition, p, own)
}

// Backdate tells the Ingress how long the next publish or Append has already waited in its listener. That time is added
// to the request's recorded latency.
func (in *Ingress) Backdate(waited time.Duration) { in.nextPublishReadAt = in.engine.now() - waited }

// batchForNextPublish returns the batch of requests for shard i. If Backdate was called, it first tells the batch when
// the next publish was read from its connection.
func (in *Ingress) batchForNextPublish(i int) *shard.Batch {
	if in.nextPublishReadAt != 0 {
		in.publishBatchesByShard[i].Backdate(in.nextPublishReadAt)
		in.nextPublishReadAt = 0
	}
	return &in.publishBatchesByShard[i]
}

const unknownTopicIDText = "no topic has this id: DECLARE the topic first (mortarmq topics create NAME)"

// resolvePartition finds the topic and the partition of p. If p must be refused, it returns an error code and text.
func (in *Ingress) resolvePartition(p *protocol.Pub) (topic *port.Topic, partition uint16, code protocol.ErrorCode, text string) {
	registry := in.engine.coord.Registry()
	topic, ok := registry.Topic(p.TopicID)
	if !ok && registry.Quarantined() {
		return nil, 0, protocol.CodeMetadataQuarantined, protocol.CodeMetadataQuarantined.Text()
	}
	if !ok && !registry.Deleted(p.TopicID) {
		// A node that cannot commit may be cut off from its peers, and a new leader may have created the topic. Return
		// the read-only error instead of claiming that the topic does not exist.
		if f := in.engine.shards[0].ReadOnlyRefusal(); f != nil {
			return nil, 0, f.Code, f.Text
		}
	}
	if !ok && registry.Deleted(p.TopicID) {
		return nil, 0, protocol.CodeUnknownTopic, "the topic was deleted; a recreated topic has a different id: DECLARE it again, or create a new Producer"
	}
	if !ok {
		return nil, 0, protocol.CodeUnknownTopic, unknownTopicIDText
	}
	if (p.ProducerID == 0) != (p.ProducerSeq == 0) {
		return nil, 0, protocol.CodeProducerSeqInvalid, "producer_id and producer_seq must both be zero (a plain publish) or both be set (producer_seq counts from 1)"
	}
	if topic.Name[0] == '$' {
		return topic, 0, protocol.CodeInvalidTopic, "topic names that begin with '$' are reserved for the broker: publish to another topic"
	}
	if topic.Settings.Import.Copying() {
		return topic, 0, protocol.CodeBackpressure, waits.ImportingText
	}
	if p.DelayMs > 0 && topic.Settings.Compacted() {
		return topic, 0, protocol.CodeInvalidTopic, port.CompactedNoDelayText
	}
	partition = p.Partition
	if partition == protocol.AnyPartition {
		switch {
		case len(p.Key) > 0:
			partition = topic.Settings.KeyHash.Partition(p.Key, topic.Partitions)
		case p.ProducerID != 0:
			partition = uint16(p.ProducerID % uint64(topic.Partitions))
		default:
			for range min(topic.Partitions, 16) { // skip quarantined partitions; the next publish continues the search
				partition = uint16(in.roundRobinCounter % uint32(topic.Partitions))
				in.roundRobinCounter++
				if !in.engine.isQuarantined(p.TopicID, partition) {
					break
				}
			}
		}
	}
	if partition >= topic.Partitions {
		if f := in.engine.shards[0].ReadOnlyRefusal(); f != nil { // a new leader may have added the partition
			return topic, 0, f.Code, f.Text
		}
		return topic, 0, protocol.CodeUnknownPartition, "the partition does not exist: DECLARE returns the topic's partition count"
	}
	return topic, partition, 0, ""
}

// refuse responds to a request with an error. It releases the request's memory through the parameter own, unless that
// is nil.
func (in *Ingress) refuse(c port.Client, req uint64, op protocol.Op, own port.Releaser, code protocol.ErrorCode, text string) {
	in.errFrameBuffer = protocol.AppendErr(in.errFrameBuffer[:0], code, op, text)
	c.Complete(req, in.errFrameBuffer)
	if own != nil {
		own.Release()
	}
}

// Request handles any request other than a publish, and copies its payload. The component that handles op decodes it,
// and closes the connection if it is malformed.
func (in *Ingress) Request(c port.Client, req uint64, op protocol.Op, payload []byte) {
	if port.OwnerOf(op) == port.OwnerBackups {
		in.engine.backupServer.handleRequest(c, req, payload)
		return
	}
	in.router.AddTimed(c, req, op, payload, in.readTimeOf(op))
	in.flushCoordRequestsIfFull()
}

// readTimeOf returns when a PUB_ONCE was read, and 0 for any other request. It reads the clock once for each Flush.
func (in *Ingress) readTimeOf(op protocol.Op) time.Duration {
	if op != protocol.OpPubOnce {
		return 0
	}
	if in.onceReadAt == 0 {
		in.onceReadAt = in.engine.now()
	}
	return in.onceReadAt
}

// Interrupt ends the PULL requests of client c that are waiting for messages. The listener calls it when a later
// request arrives on that connection. It takes effect after the earlier calls of Request.
func (in *Ingress) Interrupt(c port.Client) {
	in.flushCoordRequests()
	in.engine.coord.Interrupt(c)
}

// Flush submits all requests received since the last call. The event loop calls it at the end of each readable event. A
// true result means that the work is small and no thread was woken for it: the loop must call Lend after handling its
// other events.
func (in *Ingress) Flush() (lend bool) {
	in.nextPublishReadAt, in.onceReadAt = 0, 0
	for i, s := range in.engine.shards {
		in.hasInlineShardWork = s.SubmitBatch(&in.publishBatchesByShard[i]) || in.hasInlineShardWork
	}
	in.flushCoordRequests()
	return in.hasInlineShardWork || in.hasInlineCoordWork
}

// Lend runs the work that Flush has deferred, inline on the caller's thread. It may take as long as a disk write.
func (in *Ingress) Lend() {
	if !in.hasInlineShardWork && !in.hasInlineCoordWork {
		return
	}
	control := in.hasInlineCoordWork
	in.hasInlineShardWork, in.hasInlineCoordWork = false, false
	in.engine.shards.RunInline(control, in.engine.opts.CommitInterval)
}

func (in *Ingress) flushCoordRequests() {
	in.hasInlineCoordWork = in.router.Submit() || in.hasInlineCoordWork
}

func (in *Ingress) flushCoordRequestsIfFull() {
	if requests, bytes := in.router.Pending(); requests >= maxBatchRequests || bytes >= maxRequestBatchBytes {
		in.flushCoordRequests()
	}
}

package logread

import (
	"encoding/binary"
	"fmt"

	"github.com/valyala/bytebufferpool"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/wal"
)

// These constants limit the cache of a BatchExpander. The newest batch is kept whatever its size.
const (
	maxExpandedBytes   = 16 << 20
	maxExpandedBatches = 1024
)

// Message is one message of a record. Its bytes are valid until the BatchExpander's next call, and no longer than the
// record.
type Message struct {
	batch.Message
	ProducerSeq uint64
	// AliasesRecord reports whether the bytes lie in the record itself rather than in a decompressed copy.
	AliasesRecord bool
}

// BatchExpander reads single messages out of records, for consumers that cannot take a whole batch. It caches recently
// indexed and decompressed batches. The zero value is ready to use.
type BatchExpander struct {
	cache                 map[batchKey]*expandedBatch
	evictionOrder         container.Deque[*expandedBatch]
	lastUsed              *expandedBatch
	reusableBatch         *expandedBatch
	cachedBytes           int
	recentlyExpandedBytes int
}

// TakeExpandedBytes returns how many bytes were decompressed or indexed since the last call, so that the caller can
// limit the work that it does in one turn of its loop.
func (x *BatchExpander) TakeExpandedBytes() (bytes int) {
	bytes, x.recentlyExpandedBytes = x.recentlyExpandedBytes, 0
	return bytes
}

type batchKey struct {
	partition *Partition
	first     wal.Sequence
	// Compaction and the splitting of sparse batches can produce different batches with the same first sequence. last
	// and checksum distinguish them.
	last     wal.Sequence
	checksum uint32
}

func batchKeyOf(p *Partition, rec *wal.Record) batchKey {
	key := batchKey{partition: p, first: rec.Sequence, last: rec.Last()}
	if len(rec.Value) >= batch.HeaderLen {
		key.checksum = binary.BigEndian.Uint32(rec.Value[batch.HeaderLen-4:]) // the header's last field
	}
	return key
}

type expandedBatch struct {
	key     batchKey
	header  batch.Header
	offsets []uint32                   // where each message begins in the body
	body    *bytebufferpool.ByteBuffer // nil if the batch is not compressed
}

var decompressedBodyPool bytebufferpool.Pool

func (e *expandedBatch) size() int {
	if e.body == nil {
		return 4 * cap(e.offsets)
	}
	return 4*cap(e.offsets) + cap(e.body.B)
}

// bodyOf returns the decompressed body of rec, the record that e was made of.
func (e *expandedBatch) bodyOf(rec *wal.Record) []byte {
	if e.body != nil {
		return e.body.B
	}
	return rec.Value[batch.HeaderLen+e.header.TagsLen:]
}

// ReadMessage sets m to the message of rec that has sequence seq. rec is a record of partition p, and must not be a
// sparse batch. Any error wraps wal.ErrCorrupt.
func (x *BatchExpander) ReadMessage(p *Partition, rec *wal.Record, seq wal.Sequence, m *Message) error {
	m.ProducerSeq, m.AliasesRecord = rec.ProducerSeq, true
	if rec.Flags&wal.FlagBatch == 0 {
		m.Message = batch.Message{Key: rec.Key, Value: rec.Value, Size: len(rec.Key) + len(rec.Value)}
		return nil
	}
	e, err := x.expand(p, rec)
	if err != nil {
		return fmt.Errorf("%w: batch at sequence %d: %w", wal.ErrCorrupt, rec.Sequence, err)
	}
	body, index := e.bodyOf(rec), seq-rec.Sequence
	m.AliasesRecord = e.body == nil
	if rec.ProducerID != 0 {
		m.ProducerSeq += uint64(index)
	}
	batch.NextMessage(body[e.offsets[index]:], &e.header, &m.Message)
	return nil
}

func (x *BatchExpander) expand(p *Partition, rec *wal.Record) (*expandedBatch, error) {
	key := batchKeyOf(p, rec)
	if x.lastUsed == nil || x.lastUsed.key != key {
		x.lastUsed = x.cache[key]
	}
	if x.lastUsed != nil {
		return x.lastUsed, nil
	}
	for x.cachedBytes > maxExpandedBytes || x.evictionOrder.Len() >= maxExpandedBatches {
		x.evict()
	}
	e := x.reusableBatch
	x.reusableBatch = nil
	if e == nil {
		e = new(expandedBatch)
	}
	if err := e.load(rec.Value); err != nil {
		return nil, err
	}
	if x.cache == nil {
		x.cache = map[batchKey]*expandedBatch{}
	}
	e.key, x.cache[key], x.lastUsed = key, e, e
	x.evictionOrder.Push(e)
	x.cachedBytes += e.size()
	x.recentlyExpandedBytes += e.header.RawLen
	return e, nil
}

func (x *BatchExpander) evict() {
	e := x.evictionOrder.Pop()
	x.cachedBytes -= e.size()
	delete(x.cache, e.key)
	if e.body != nil {
		decompressedBodyPool.Put(e.body)
	}
	*e = expandedBatch{offsets: e.offsets[:0]}
	x.reusableBatch = e
}

func (e *expandedBatch) load(value []byte) (err error) {
	e.header, err = batch.ParseHeader(value)
	if err != nil {
		return err
	}
	body := value[batch.HeaderLen+e.header.TagsLen:]
	if e.header.Codec != batch.None {
		e.body = decompressedBodyPool.Get()
		if body, err = batch.Inflate(value, &e.body.B); err != nil {
			return err
		}
		e.body.B = body
	}
	var m batch.Message
	last := -1
	for off := 0; len(e.offsets) < e.header.Count; {
		n, index := batch.NextAt(body[off:], &e.header, &m, last)
		if n == 0 {
			return fmt.Errorf("message %d is malformed", len(e.offsets))
		}
		e.offsets = append(e.offsets, uint32(off))
		off, last = off+n, index
	}
	if last != e.header.Span()-1 {
		return fmt.Errorf("no message follows index %d", last)
	}
	return nil
}

// BatchHeaderOf returns the header of a batch record, or the equivalent for a single message. A batch whose header is
// unreadable has Count 0.
func BatchHeaderOf(rec *wal.Record) batch.Header {
	if rec.Flags&wal.FlagBatch == 0 {
		n := len(rec.Key) + len(rec.Value)
		return batch.Header{Count: 1, RawLen: n, PayloadLen: n}
	}
	h, err := batch.ParseHeader(rec.Value)
	if err != nil {
		return batch.Header{}
	}
	return h
}

// RedriveTargetGroup returns the name of the consumer group for which a record was redriven. The result is empty if the
// record is meant for all groups.
func RedriveTargetGroup(rec *wal.Record) []byte {
	if both := wal.FlagRedriven | wal.FlagBatch; rec.Flags&both != both {
		return nil
	}
	return batch.OnlyGroup(rec.Value)
}

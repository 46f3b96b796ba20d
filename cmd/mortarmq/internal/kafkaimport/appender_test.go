package kafkaimport

import (
	"context"
	"fmt"
	"hash/crc32"
	"math"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/importwire"
)

// The sizes of a gap record, and of a stored batch without its body.
const gapRecordLen, storedHeadersLen = 62, 94

// modelLog is a partition that takes entries as the broker does. It refuses batches above maxCount messages.
type modelLog struct {
	end, maxCount int64
	messages      []message
	// dense refuses holes, and bytes is the size of the stored records.
	dense bool
	bytes int
}

func (l *modelLog) takes(b rawBatch) bool {
	return b.count() <= l.maxCount && b.intact() && (b.storable() || (!l.dense && b.last()-b.first() < batch.MaxCount))
}

func (l *modelLog) produce(_ context.Context, entries []entry) ([]kmsg.ProduceResponseTopicPartition, error) {
	results := make([]kmsg.ProduceResponseTopicPartition, len(entries))
	for i, e := range entries {
		switch {
		case len(entries) > importwire.MaxEntries || e.Gap > importwire.MaxGap:
			return nil, kerr.InvalidRequest
		case e.batch != nil && !l.takes(e.batch):
			results[i].ErrorCode = kerr.MessageTooLarge.Code
		case e.Offset != l.end:
			results[i].ErrorCode = importwire.ErrWrongOffset
		case e.batch == nil:
			l.end += int64(e.Gap)
			l.bytes += gapRecordLen
		default:
			list, _ := e.batch.messages(0)
			l.messages, l.end = append(l.messages, list...), e.batch.last()+1
			l.bytes += storedHeadersLen + len(e.batch) - headerLen
		}
	}
	return results, nil
}

func (l *modelLog) copyFrom(ctx context.Context, response []byte) error {
	f := fetched{from: l.end, next: l.end}
	if err := f.addCommitted(response, nil); err != nil {
		return err
	}
	a := &appender{produce: l.produce, stored: func(*entry) {}}
	if err := a.add(ctx, f); err != nil {
		return err
	}
	return a.flush(ctx)
}

func messagesAt(first int64, n int) (list []message) {
	for i := range int64(n) {
		m := message{offset: first + i, timeMs: math.MaxInt64 - i, value: []byte{byte(i)}, attributes: 4} // zstd
		list = append(list, m)
	}
	return list
}

func TestAppender_KeepsOffsetsWhateverTheBatches(t *testing.T) {
	const far = 1_000_000_000_000
	old := kmsg.MessageV1{Offset: 10, MessageSize: 25, Magic: 1, Timestamp: 5, Value: []byte("old")}
	old.CRC = int32(crc32.ChecksumIEEE(old.AppendTo(nil)[magicAt:]))
	head, many := messagesAt(0, 5), messagesAt(far, 70_000)
	cutOff := encodeBatch(messagesAt(far+70_000, 3), noProducer)[:headerLen+1]
	response := slices.Concat(encodeBatch(head, noProducer), old.AppendTo(nil), encodeBatch(many, noProducer), cutOff)
	want := slices.Concat(head[2:], []message{{offset: 10, timeMs: 5, value: old.Value}}, many)

	log := &modelLog{end: 2, maxCount: 1000} // it resumes inside a batch
	if err := log.copyFrom(t.Context(), response); err != nil {
		t.Fatal(err)
	}
	if !slices.EqualFunc(log.messages, want, sameMessage) || log.end != far+70_000 {
		t.Errorf("got %d messages and the end %d", len(log.messages), log.end)
	}
}

func TestAppender_StopsAtWhatItCannotCopy(t *testing.T) {
	b, log := encodeBatch(messagesAt(0, 2), noProducer), new(modelLog)
	if err := log.copyFrom(t.Context(), b); exit.Code(err) != exit.Refused || log.end != 0 {
		t.Errorf("a refused batch: got %v and the end %d", err, log.end)
	}
	b[len(b)-2] ^= 1
	log.maxCount = 2
	if err := log.copyFrom(t.Context(), b); err == nil || log.end != 0 {
		t.Errorf("a corrupt batch: got %v and the end %d", err, log.end)
	}
}

func sameMessage(a, b message) bool { return a.offset == b.offset && a.difference(&b) == "" }

// compactedSource returns 20 batches of size messages each, which lie step offsets apart.
func compactedSource(codec int16, size int, step int64) (response []byte, all []message) {
	for i := range int64(20 * size) {
		value := fmt.Appendf(nil, `{"n":%d}`, i)
		all = append(all, message{offset: (i + 1) * step, timeMs: 1, value: value, attributes: codec})
	}
	for run := range slices.Chunk(all, size) {
		response = append(response, shape{}.encode(run, 0)...)
	}
	return response, all
}

func TestAppender_StoresACompactedTopicInTwiceKafkasBytes(t *testing.T) {
	for codec := range int16(batch.Zstd + 1) {
		for _, size := range []int{1, 5, 300} {
			response, want := compactedSource(codec, size, 3)
			log := &modelLog{maxCount: batch.MaxCount}
			err := log.copyFrom(t.Context(), response)
			if err != nil || !slices.EqualFunc(log.messages, want, sameMessage) || log.bytes > 2*len(response) {
				t.Errorf("codec %d, batches of %d: %d of %d messages in %d bytes, where Kafka has %d: %v",
					codec, size, len(log.messages), len(want), log.bytes, len(response), err)
			}
		}
	}
}

func TestAppender_SplitsBatchesWhoseHolesTheBrokerDoesNotTake(t *testing.T) {
	for name, log := range map[string]*modelLog{
		"0.9.0 before finalizing": {maxCount: 10, dense: true},
		"too many offsets":        {maxCount: 10},
		"a refused batch":         {maxCount: 1},
	} {
		response, want := compactedSource(0, 10, batch.MaxCount/3)
		log.end = want[1].offset + 1 // it resumes in a hole
		err := log.copyFrom(t.Context(), response)
		if err != nil || !slices.EqualFunc(log.messages, want[2:], sameMessage) {
			t.Errorf("%s: got %d of %d messages: %v", name, len(log.messages), len(want[2:]), err)
		}
	}
}

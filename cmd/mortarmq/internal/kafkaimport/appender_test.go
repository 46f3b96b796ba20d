package kafkaimport

import (
	"context"
	"hash/crc32"
	"math"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/internal/importwire"
)

// modelLog is a partition that takes entries as the broker does. It refuses batches above maxCount messages.
type modelLog struct {
	end, maxCount int64
	messages      []message
}

func (l *modelLog) produce(_ context.Context, entries []entry) ([]kmsg.ProduceResponseTopicPartition, error) {
	results := make([]kmsg.ProduceResponseTopicPartition, len(entries))
	for i, e := range entries {
		switch {
		case len(entries) > importwire.MaxEntries || e.Gap > importwire.MaxGap:
			return nil, kerr.InvalidRequest
		case e.batch != nil && (e.batch.count() > l.maxCount || !e.batch.storable() || !e.batch.intact()):
			results[i].ErrorCode = kerr.MessageTooLarge.Code
		case e.Offset != l.end:
			results[i].ErrorCode = importwire.ErrWrongOffset
		case e.batch == nil:
			l.end += int64(e.Gap)
		default:
			list, _ := e.batch.messages(0)
			l.messages, l.end = append(l.messages, list...), l.end+e.batch.count()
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
	same := func(a, b message) bool { return a.offset == b.offset && a.difference(&b) == "" }
	if !slices.EqualFunc(log.messages, want, same) || log.end != far+70_000 {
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

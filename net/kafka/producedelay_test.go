package kafka

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/importwire"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// tenMinutesMs is a delay that no test outlasts, and that is stored without rounding.
const tenMinutesMs = 600_000

func header(name string, value any) kmsg.Header {
	return kmsg.Header{Key: name, Value: fmt.Append(nil, value)}
}

func job(headers ...kmsg.Header) message {
	return message{time: 1000, key: []byte("k"), value: []byte("job"), headers: headers}
}

// jobsDelayedBy returns a message for each delay in milliseconds.
func jobsDelayedBy(delays ...int) (jobs []message) {
	for _, ms := range delays {
		jobs = append(jobs, job(header(batch.DelayHeader, ms)))
	}
	return jobs
}

// storedMessages returns a topic's first n messages as a native reader gets them.
func (b *testBroker) storedMessages(topic string, n int) (list []client.StoredMessage) {
	r := must(b.client().NewReader(b.ctx(), topic, client.ReaderOptions{}))
	for len(list) < n {
		list = append(list, must(r.Next(b.ctx())))
	}
	return list
}

// dueMs returns when a message is due, or 0 if it has no delay.
func dueMs(m client.StoredMessage) int64 {
	if m.Delay == 0 {
		return 0
	}
	return m.StoredAt.Add(m.Delay).UnixMilli()
}

func TestDelay_EachRecordOfABatchGetsItsOwn(t *testing.T) {
	b := startBroker(t, Options{})
	c, at := b.dial(), time.Now().UnixMilli()+tenMinutesMs
	var crowd []kmsg.Header // so many that a header after them is not among those that native clients get
	for i := range batch.MaxHeaders {
		crowd = append(crowd, header("h", i))
	}
	tag, large := header(batch.TagHeader, "eu"), bytes.Repeat([]byte("large "), 1000)
	records := []struct {
		message
		request        []kmsg.Header
		delayMs, dueMs int64
	}{
		{message{time: 5, value: large}, nil, 0, 0},
		{message{time: 0, key: []byte("k")}, []kmsg.Header{header(batch.DelayHeader, "0600000")}, tenMinutesMs, 0},
		{message{time: -1, value: large, headers: kafkaHeaders}, []kmsg.Header{header(batch.DelayHeader, 600000)},
			tenMinutesMs, 0},
		{job(tag), []kmsg.Header{header(batch.DeliverAtHeader, at)}, 0, at},
		{job(), []kmsg.Header{header(batch.DeliverAtHeader, at+1), header(batch.DeliverAtHeader, at+1)}, 0, at + 1},
		{job(header(batch.DeliverAtHeader, 7)), nil, 0, 0},
		{job(header(batch.DelayHeader, 0), tag), nil, 0, 0},
		{job(crowd...), []kmsg.Header{header(batch.DelayHeader, 700000)}, 700000, 0},
		{message{time: 1 << 60, value: []byte{}}, []kmsg.Header{header(batch.DelayHeader, 1)}, 1, 0},
	}
	for codec := range codecs {
		for _, count := range []int{len(records), len(records) - 2} { // with and without excess headers
			topic := fmt.Sprint(codec, count)
			c.create(topic, 1, maxTimeAheadConfig, fmt.Sprint(int64(1)<<60))
			var sent, want []message
			for _, r := range records[:count] {
				r.headers = slices.Concat(r.headers, r.request)
				sent = append(sent, r.message)
			}
			c.store(topic, encode(codec, sent))
			for i, m := range b.storedMessages(topic, count) {
				r := records[i]
				if r.delayMs > 0 {
					r.dueMs = m.StoredAt.UnixMilli() + r.delayMs
				}
				if dueMs(m) != r.dueMs {
					t.Errorf("%s: record %d is due at %d, want %d", topic, i, dueMs(m), r.dueMs)
				}
				r.offset = int64(i)
				if r.dueMs > 0 {
					r.headers = append(slices.Clip(r.headers), header(batch.DueHeader, r.dueMs))
				}
				want = append(want, r.message)
			}
			if got := c.fetchAll(topic); !reflect.DeepEqual(got, want) {
				t.Errorf("%s: got  %.100v\nwant %.100v", topic, got, want)
			}
		}
	}
}

func TestDelay_OneDelayThroughoutKeepsTheBatchWhole(t *testing.T) {
	b := startBroker(t, Options{})
	c := b.dial()
	c.create("t", 1)
	jobs := jobsDelayedBy(slices.Repeat([]int{tenMinutesMs}, 20)...)
	c.store("t", encode("zstd", jobs))
	jobs[3].headers = append(jobs[3].headers, header("trace", 3))
	c.store("t", encode("zstd", jobs))
	for i, m := range b.storedMessages("t", 40) {
		if m.Delay != tenMinutesMs*time.Millisecond {
			t.Errorf("message %d has a delay of %v", i, m.Delay)
		}
	}
	topic, _ := b.View().Registry.ByName("t")
	for _, first := range []uint64{1, 21} {
		var rec wal.Record
		readRecords(b.engine, topic, 0, first, func(records []byte) { wal.PeekRecord(bytes.Clone(records), &rec) })
		if h, err := batch.ParseHeader(rec.Value); err != nil || h.Count != 20 || h.Codec != batch.Zstd {
			t.Errorf("the record at sequence %d is %+v, %v", first, h, err)
		}
	}
}

func TestDelay_ARefusalNamesTheRecordAndTheHeader(t *testing.T) {
	b := startBroker(t, Options{})
	c, tooLate := b.dial(), time.Now().UnixMilli()+protocol.MaxDelayMs+tenMinutesMs
	c.create("t", 1)
	c.create("compacted", 1, "cleanup.policy", "compact")
	refuse := func(topic, reason string, headers ...kmsg.Header) {
		t.Helper()
		jobs := []message{job(), job(header(batch.DelayHeader, 0)), job(headers...), job()}
		p := ask[*kmsg.ProduceResponse](c, produceRequest(topic, 0, encode("lz4", jobs))).Topics[0].Partitions[0]
		if p.ErrorCode != api.ErrInvalidRecord || len(p.ErrorRecords) != 1 || p.ErrorRecords[0].RelativeOffset != 2 {
			t.Fatalf("%s: got %+v", headers, p)
		}
		for _, part := range []string{"record 2 ", headers[0].Key, reason} {
			if !strings.Contains(*p.ErrorMessage, part) || *p.ErrorRecords[0].ErrorMessage != *p.ErrorMessage {
				t.Errorf("%q lacks %q", *p.ErrorMessage, part)
			}
		}
		if end := c.offset(topic, -1).Offset; end != 0 {
			t.Fatalf("%s: %d records were stored", headers, end)
		}
	}
	for _, name := range []string{batch.DelayHeader, batch.DeliverAtHeader} {
		for _, value := range []string{"", "-1", "+1", " 1", "1.5", "1e3", "5s", "\x00\x00\x03\xe8", "१"} {
			refuse("t", "decimal digits", header(name, value))
		}
		refuse("t", "decimal digits", kmsg.Header{Key: name})
		refuse("t", "40 days", header(name, "18446744073709551617"))
		refuse("t", "different values", header(name, 1), header(name, 2))
	}
	refuse("t", "40 days", header(batch.DelayHeader, int64(protocol.MaxDelayMs)+1))
	refuse("t", "40 days", header(batch.DeliverAtHeader, tooLate))
	refuse("t", "a duration", header(batch.DeliverAtHeader, tenMinutesMs))
	refuse("t", batch.DeliverAtHeader, header(batch.DelayHeader, 1), header(batch.DeliverAtHeader, 1))
	due := time.Now().Add(time.Hour)
	for _, name := range []string{batch.DeliverAtHeader, batch.DueHeader} {
		refuse("t", "Unix seconds", header(name, due.Unix()))
		refuse("t", "Unix microseconds", header(name, due.UnixMicro()))
		refuse("t", "Unix nanoseconds", header(name, due.UnixNano()))
	}
	for _, name := range []string{"mortarmq-delay", "mortarmq_delay_ms", "MortarMQ-Delay-Ms", "mortarmq-deliver-at"} {
		refuse("t", "to delay a record", header(name, 1))
	}
	refuse("t", "decimal digits", header(batch.DueHeader, "soon"))
	refuse("t", "remove the header", header(batch.DueHeader, tooLate))
	refuse("compacted", "remove the header", header(batch.DueHeader, due.UnixMilli()))
	refuse("compacted", "compacted", header(batch.DelayHeader, 1))
	refuse("compacted", "compacted", header(batch.DeliverAtHeader, time.Now().UnixMilli()+tenMinutesMs))

	c.store("t", encode("none", []message{job(header(batch.DelayHeader, int64(protocol.MaxDelayMs)))}))
	c.store("compacted", encode("none", []message{
		job(header(batch.DelayHeader, 0)), job(header(batch.DeliverAtHeader, 1)),
	}))
}

func TestDelay_ACopyWithAllHeadersKeepsItsDueTime(t *testing.T) {
	b := startBroker(t, Options{})
	c := b.dial()
	for _, topic := range []string{"source", "mirror", "retry"} {
		c.create(topic, 1)
	}
	c.create("compacted", 1, "cleanup.policy", "compact")
	c.store("source", encode("none", jobsDelayedBy(tenMinutesMs, 0, tenMinutesMs+5)))
	consumed := c.fetchAll("source")
	storedAt := b.storedMessages("source", 1)[0].StoredAt
	await.True(t, "time has passed", func() bool { return time.Since(storedAt) > 5*time.Millisecond })

	c.store("mirror", encode("gzip", consumed))
	if got := c.fetchAll("mirror"); !reflect.DeepEqual(got, consumed) {
		t.Errorf("the mirror has %v, want %v", got, consumed)
	}
	if got, want := dueMs(b.storedMessages("mirror", 1)[0]), storedAt.UnixMilli()+tenMinutesMs; got != want {
		t.Errorf("the copy is due at %d, want %d", got, want)
	}

	c.store("retry", encode("none", []message{job(append(consumed[0].headers, header(batch.DelayHeader, 77))...)}))
	if m := b.storedMessages("retry", 1)[0]; m.Delay != 77*time.Millisecond {
		t.Errorf("a copy that asks for a delay of its own has %v", m.Delay)
	}

	past := job(header(batch.DueHeader, storedAt.UnixMilli()), header("mortarmq-source", 1), header("delay", 1))
	c.store("compacted", encode("none", []message{past}))
	if m := b.storedMessages("compacted", 1)[0]; m.Delay != 0 {
		t.Errorf("a copy that is due already has the delay %v", m.Delay)
	}
}

func TestDelay_AnImportStoresTheHeadersUnread(t *testing.T) {
	l := startImport(t)
	jobs := []message{job(header(batch.DelayHeader, tenMinutesMs)), job(header(batch.DeliverAtHeader, "soon"))}
	jobs[1].offset = 1
	l.conn.expect(importRequest("t", importwire.Entry{TimeMs: 1000}, encode("none", jobs)))
	if got := l.conn.fetchAll("t"); !reflect.DeepEqual(got, jobs) {
		t.Errorf("got %v, want %v", got, jobs)
	}
}

func TestDelay_AllPartsHaveTheAppendTimeOfTheResponse(t *testing.T) {
	b := startBroker(t, Options{})
	c, at := b.dial(), time.Now().Add(39*24*time.Hour).UnixMilli()
	c.create("t", 1, "message.timestamp.type", "LogAppendTime")
	jobs := []message{job(header(batch.DeliverAtHeader, at)), job(), job(header(batch.DeliverAtHeader, at+1))}
	p := ask[*kmsg.ProduceResponse](c, produceRequest("t", 0, encode("none", jobs))).Topics[0].Partitions[0]
	for _, stored := range batches(t, c.fetch(fetchRequest("t", 0))[0].RecordBatches) {
		if stored.MaxTimestamp != p.LogAppendTime {
			t.Errorf("offset %d has the time %d, want %d", stored.FirstOffset, stored.MaxTimestamp, p.LogAppendTime)
		}
	}
	const roundingMs = 4096 // of the longest delays
	if late := dueMs(b.storedMessages("t", 1)[0]) - at; late < 0 || late >= roundingMs {
		t.Errorf("the first job is due %d ms after its time", late)
	}
}

// mixedBatch returns count records from a producer's sequence on, each with another delay.
func mixedBatch(sequence int32, count int) []byte {
	var jobs []message
	for i := range count {
		jobs = append(jobs, job(header(batch.DelayHeader, tenMinutesMs+i), header("padding", make([]byte, 200))))
	}
	return encode("snappy", jobs, from(5, 0, sequence))
}

func TestDelay_OnlyTheLastFiveWholeBatchesAreDuplicates(t *testing.T) {
	const size = 300 // confirming a batch takes several reads
	b := startBroker(t, Options{})
	c := b.dial()
	c.create("t", 1)
	for i := range int32(7) {
		c.store("t", mixedBatch(i*size, size))
	}
	check := func(when string, refusal int16) {
		for i := range int32(7) {
			wantOffset, wantCode := int64(i*size), int16(0)
			if i < 2 {
				wantOffset, wantCode = -1, refusal
			}
			if offset, code := c.produce("t", mixedBatch(i*size, size)); offset != wantOffset || code != wantCode {
				t.Errorf("%s, batch %d: offset %d and error %d", when, i, offset, code)
			}
			for _, piece := range [][2]int32{{0, 1}, {0, size - 1}, {1, size - 1}, {size - 1, 1}, {0, size + 1}} {
				_, code := c.produce("t", mixedBatch(i*size+piece[0], int(piece[1])))
				if code != refusal && code != api.ErrOutOfOrderSequenceNumber {
					t.Errorf("%s, the piece %v of batch %d: error %d", when, piece, i, code)
				}
			}
		}
		if end := c.offset("t", -1).Offset; end != 7*size {
			t.Errorf("%s, the partition ends at %d", when, end)
		}
	}
	check("at first", api.ErrOutOfOrderSequenceNumber)
	b.restart()
	c = b.dial()
	check("after a restart", api.ErrOutOfOrderSequenceNumber)

	b.spaceReserve = 1 << 60
	b.restart()
	c = b.dial()
	await.Equal(t, "the disk counts as full", api.ErrKafkaStorageError, func() int16 {
		_, code := c.produce("t", encode("none", jobsDelayedBy(1, 2), from(5, 0, 8*size)))
		return code
	})
	if _, code := c.produce("t", mixedBatch(7*size, size)); code != api.ErrKafkaStorageError {
		t.Errorf("a new batch on a full disk: error %d", code)
	}
	check("on a full disk", api.ErrKafkaStorageError)
}

func TestDelay_TheLargestMixedBatchFitsARound(t *testing.T) {
	b := startBroker(t, Options{})
	c := b.dial()
	c.create("t", 1)
	encodeWith := func(valueLen int) []byte {
		jobs, value := make([]message, batch.MaxCount), make([]byte, valueLen)
		for i := range jobs {
			jobs[i] = message{value: value, headers: []kmsg.Header{header(batch.DelayHeader, 1+i%2)}}
		}
		return encode("snappy", jobs)
	}
	if _, code := c.produce("t", encodeWith(87)); code != api.ErrMessageTooLarge {
		t.Errorf("error %d", code)
	}
	c.store("t", encodeWith(86))
	b.restart()
	if end := b.dial().offset("t", -1).Offset; end != batch.MaxCount {
		t.Errorf("the partition ends at %d", end)
	}
}

func TestDelay_AbortedJobsNeverRun(t *testing.T) {
	b := startBroker(t, Options{})
	c := b.dial()
	c.create("orders", 1)
	k := must(b.client().NewConsumer(b.ctx(), "orders", "g", client.ConsumerOptions{}))
	p := c.transactor("id", time.Minute)
	var want []string
	for round, commit := range []bool{true, false, true} {
		jobs := jobsDelayedBy(10*round+3, 0, 10*round+1)
		for i := range jobs {
			jobs[i].value = strconv.AppendInt(nil, int64(p.sequence)+int64(i), 10)
			if commit {
				want = append(want, string(jobs[i].value))
			}
		}
		req := produceRequest("orders", 0, encode("gzip", jobs, from(p.producer, p.epoch, p.sequence), transactional))
		req.TransactionID = &p.id
		p.expect(p.add("orders"))
		p.expect(req)
		p.expect(req)
		p.expect(p.end(commit))
		p.sequence += int32(len(jobs))
	}
	c.store("orders", encode("none", jobsDelayedBy(100))) // it is due after all others
	want = append(want, "job")
	var got []string
	for range want {
		m := receive(t, k)
		got = append(got, string(m.Value))
		noError(t, m.Ack())
	}
	slices.Sort(got)
	if !slices.Equal(got, want) {
		t.Errorf("the jobs %v ran, want %v", got, want)
	}
}

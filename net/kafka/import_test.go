package kafka

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/importwire"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/internal/waits"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
)

var testSource = importwire.Source{ClusterID: "source", TopicID: [16]byte{1, 2, 3}}

func importCreateRequest(topic string, configs ...string) *kmsg.CreateTopicsRequest {
	req := createRequest(topic, 1, configs...)
	req.Topics[0].UnknownTags.Set(importwire.Tag, testSource.Append(nil))
	return req
}

func importRequest(topic string, e importwire.Entry, records []byte) *kmsg.ProduceRequest {
	req := produceRequest(topic, 0, records)
	req.Topics[0].Partitions[0].UnknownTags.Set(importwire.Tag, e.Append(nil))
	return req
}

func finishRequest(topic string, configs ...string) *kmsg.IncrementalAlterConfigsRequest {
	r := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic}
	for pair := range slices.Chunk(configs, 2) {
		r.Configs = append(r.Configs, configEdit{Name: pair[0], Value: &pair[1]})
	}
	r.UnknownTags.Set(importwire.Tag, nil)
	return &kmsg.IncrementalAlterConfigsRequest{Version: 1, Resources: []kmsg.IncrementalAlterConfigsRequestResource{r}}
}

func (c *testConn) wantImportStatus(topic string, want importwire.Status) {
	c.t.Helper()
	req := describeRequest(topic)
	req.Resources[0].UnknownTags.Set(importwire.Tag, nil)
	value, _ := importTag(&ask[*kmsg.DescribeConfigsResponse](c, req).Resources[0].UnknownTags)
	if got, err := importwire.ParseStatus(value); got != want || err != nil {
		c.t.Fatalf("the status of %s is %+v (%v), want %+v", topic, got, err, want)
	}
}

// importedLog is partition 0 of the imported topic "t". Each message's value is its offset.
type importedLog struct {
	*testBroker
	conn   *testConn
	native *client.Client
	// offsets has those of the messages, and end is the next one. timeMs is the time of the next entries.
	offsets     []int64
	end, timeMs int64
}

func startImport(t *testing.T, configs ...string) *importedLog {
	l := &importedLog{testBroker: startBroker(t, Options{}), timeMs: 1000}
	l.conn, l.native = l.dial(), l.client()
	l.conn.expect(importCreateRequest("t", configs...))
	return l
}

func (l *importedLog) reopen() {
	l.restart()
	l.conn, l.native = l.dial(), l.client()
}

func (l *importedLog) gap(length int64) {
	l.t.Helper()
	for end := l.end + length; l.end < end; {
		req := produceRequest("t", 0, nil)
		entries := &req.Topics[0].Partitions
		for *entries = nil; l.end < end && len(*entries) < importwire.MaxEntries; {
			e := importwire.Entry{Offset: l.end, TimeMs: l.timeMs, Gap: uint32(min(end-l.end, importwire.MaxGap))}
			*entries, l.end = append(*entries, importRequest("t", e, nil).Topics[0].Partitions[0]), l.end+int64(e.Gap)
		}
		l.conn.expect(req)
	}
}

// put imports a batch with a message for each key. padding is the size of a header.
func (l *importedLog) put(padding int, keys ...string) {
	l.t.Helper()
	entry, messages := importwire.Entry{Offset: l.end, TimeMs: l.timeMs}, []message(nil)
	for _, key := range keys {
		headers := []kmsg.Header{{Key: "padding", Value: make([]byte, padding)}}
		messages = append(messages, message{0, l.timeMs, []byte(key), fmt.Append(nil, l.end), headers})
		l.offsets, l.end = append(l.offsets, l.end), l.end+1
	}
	l.conn.expect(importRequest("t", entry, encode("none", messages, from(9, 0, 5), transactional)))
}

// fill imports a leading, an inner and a trailing gap. The batches are large enough to be sent from files.
func (l *importedLog) fill(gap int64) {
	l.gap(gap)
	for i := range 12 {
		l.put(40<<10, "a", fmt.Sprint("k", i))
		if i == 5 {
			l.gap(gap)
		} else if i%3 == 0 {
			l.gap(1)
		}
	}
	l.gap(gap)
}

func (l *importedLog) offsetOf(sequence uint64, value []byte) int64 {
	l.t.Helper()
	if string(value) != fmt.Sprint(sequence-1) {
		l.t.Errorf("got %.20q at offset %d", value, sequence-1)
	}
	return int64(sequence) - 1
}

func (l *importedLog) want(who string, got, want []int64) {
	l.t.Helper()
	if !slices.Equal(got, want) {
		l.t.Fatalf("%s got the offsets %v, want %v", who, got, want)
	}
}

// fetchAll reads as a Kafka consumer does, until its position is the end.
func (l *importedLog) fetchAll(isolation int8) (offsets []int64) {
	l.t.Helper()
	for position := l.conn.offset("t", earliestOffsetQuery).Offset; position < l.end; {
		req := fetchRequest("t", position)
		req.IsolationLevel = isolation
		p := l.conn.fetch(req)[0]
		if p.ErrorCode != 0 || len(p.RecordBatches) == 0 || p.HighWatermark != l.end {
			l.t.Fatalf("offset %d: error %d, %d bytes, end %d",
				position, p.ErrorCode, len(p.RecordBatches), p.HighWatermark)
		}
		for _, b := range sparseBatches(l.t, p.RecordBatches) {
			const control = 1 << 5
			for _, m := range decode(l.t, b.AppendTo(nil)) {
				if b.Attributes&control == 0 && m.offset >= position {
					offsets = append(offsets, l.offsetOf(uint64(m.offset)+1, m.value))
				}
			}
			position = b.FirstOffset + int64(b.LastOffsetDelta) + 1
		}
	}
	return offsets
}

func (l *importedLog) read() (offsets []int64) {
	l.t.Helper()
	ctx := l.ctx()
	r := must(l.native.NewReader(ctx, "t", client.ReaderOptions{StopAtEnd: true}))
	defer r.Close()
	for {
		m, err := r.Next(ctx)
		if errors.Is(err, io.EOF) {
			return offsets
		}
		offsets = append(offsets, l.offsetOf(must(m, err).Sequence, m.Value))
	}
}

// consume runs a new group until it has no lag.
func (l *importedLog) consume(group string) (offsets []int64) {
	l.t.Helper()
	ctx, stop := context.WithCancel(l.ctx())
	c, done := must(l.native.NewConsumer(ctx, "t", group, client.ConsumerOptions{})), make(chan error)
	go func() {
		done <- c.Run(ctx, func(_ context.Context, m *client.Message) error {
			offsets = append(offsets, l.offsetOf(m.Sequence, m.Value))
			return nil
		})
	}()
	l.awaitNoLag(group)
	stop()
	<-done
	_ = c.Close(l.ctx())
	return offsets
}

func (l *importedLog) awaitNoLag(group string) {
	l.t.Helper()
	await.True(l.t, "the group has no lag", func() bool {
		groups := must(l.engine.Stats(l.ctx(), coord.Query{Groups: true})).Coord.Groups
		return slices.ContainsFunc(groups, func(g coord.GroupStats) bool { return g.Name == group && g.Lag == 0 })
	})
}

// wantEverywhere checks what each kind of reader gets. group must be a new name.
func (l *importedLog) wantEverywhere(group string, want []int64) {
	l.t.Helper()
	l.want("read_uncommitted", l.fetchAll(0), want)
	l.want("read_committed", l.fetchAll(readCommitted), want)
	l.want("a reader", l.read(), want)
	l.want("a group", l.consume(group), want)
	l.want("a lookup by time", []int64{l.conn.offset("t", 1).Offset}, want[:1])
}

func (l *importedLog) wantFound(key string, want []int64) {
	l.t.Helper()
	var got []int64
	for _, m := range must(l.native.Find(l.ctx(), "t", client.FindOptions{Key: []byte(key)})).Messages {
		got = append(got, l.offsetOf(m.Sequence, m.Value))
	}
	l.want("a search for "+key, got, want)
}

func (l *importedLog) deleteBefore(offset int64) {
	l.t.Helper()
	l.conn.expect(&kmsg.DeleteRecordsRequest{Topics: []kmsg.DeleteRecordsRequestTopic{
		{Topic: "t", Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: offset}}},
	}})
}

func (l *importedLog) awaitStart(want int64) {
	l.t.Helper()
	await.Equal(l.t, "the start", want, func() int64 { return l.conn.offset("t", earliestOffsetQuery).Offset })
}

func (l *importedLog) stats() *coord.TopicStats {
	return &must(l.engine.Stats(l.ctx(), coord.Query{Topics: true, Topic: "t"})).Coord.Topics[0]
}

func TestImport_GapsSurviveRestartIndexingPurgeAndCompaction(t *testing.T) {
	short := testsize.Short(t)
	for _, gap := range []int64{1, 4097, 1 << 24, 1 << 32, 1e12} {
		t.Run(fmt.Sprint(gap), func(t *testing.T) {
			if gap == 1e12 && (short || harness.Race) {
				t.Skip("it takes 179,000 gap records")
			}
			l := startImport(t)
			noError(t, l.native.UpdateTopic(l.ctx(), "t", []byte(`{"index":true}`)))
			l.fill(gap)
			if produced := l.stats().Produced; produced != uint64(len(l.offsets)) {
				t.Errorf("%d messages count as produced, want %d", produced, len(l.offsets))
			}
			l.wantEverywhere("first", l.offsets)
			l.wantFound("k6", l.offsets[13:14])

			l.reopen()
			l.wantEverywhere("second", l.offsets)
			l.wantFound("k6", l.offsets[13:14])

			start := (gap + 1) / 2
			l.deleteBefore(start)
			l.awaitStart(start)
			l.conn.expect(finishRequest("t", cleanupPolicyConfig, "compact", "max.compaction.lag.ms", "1"))
			survivors := []int64{}
			for i, offset := range l.offsets {
				if i%2 == 1 || i == len(l.offsets)-2 {
					survivors = append(survivors, offset)
				}
			}
			await.True(t, "all is compacted", func() bool {
				s := l.stats().Compaction
				return s.UncompactedBytes == 0 && s.Passes > 0
			})
			if s := l.stats().Compaction; s.Survivors != uint64(len(survivors)) || s.Discarded != 11 || s.Passes > 4 {
				t.Errorf("%+v, want %d survivors and 11 discarded in a few passes", s, len(survivors))
			}
			l.reopen()
			l.awaitStart(start)
			l.wantEverywhere("third", survivors)
			l.wantFound("a", l.offsets[22:23])
			if offset := l.conn.store("t", encode("none", []message{{time: 1, key: []byte("z")}})); offset != l.end {
				t.Errorf("the first producer got offset %d, want %d", offset, l.end)
			}
		})
	}
}

var noError = harness.Check

// The tail holds 1 MiB, so the first messages are read from segments that this process has written.
func TestImport_NoGapIsSentFromAFile(t *testing.T) {
	l := startImport(t)
	for range 8 {
		l.fill(1)
	}
	for i := range 2 { // the first reads verify the records, after which they may be sent from files too
		l.wantEverywhere(fmt.Sprint("group-", i), l.offsets)
	}
}

func TestImport_ALongGapTakesFewRunsOfTheKeyIndex(t *testing.T) {
	l := startImport(t)
	noError(t, l.native.UpdateTopic(l.ctx(), "t", []byte(`{"index":true}`)))
	l.put(0, "a")
	l.gap(4096 << 24)
	l.put(0, "a")
	l.reopen()
	l.wantFound("a", l.offsets)
	var size int64
	for _, path := range must(filepath.Glob(filepath.Join(l.dir, "topics/*/*/*.mqk"))) {
		size += must(os.Stat(path)).Size()
	}
	if size == 0 || size > 1024*80 {
		t.Errorf("the key index has %d bytes; a run for each of the 4,096 gap records would take 80", size)
	}
}

func TestImport_RetentionGoesByTheSourcesTimes(t *testing.T) {
	l := startImport(t)
	l.timeMs = time.Now().Add(-48 * time.Hour).UnixMilli()
	l.fill(1 << 32)
	old := len(l.offsets)
	l.timeMs = time.Now().Add(-time.Hour).UnixMilli()
	l.fill(4097)
	l.reopen() // retention finds ages in segments, and looks again only minutes later
	l.conn.expect(finishRequest("t", retentionMsConfig, "86400000"))
	await.True(t, "old messages are removed", func() bool {
		return l.conn.offset("t", earliestOffsetQuery).Offset > l.offsets[old/2]
	})
	l.reopen()
	if got := l.read(); len(got) < old || !slices.Equal(got[len(got)-old:], l.offsets[old:]) {
		t.Errorf("the offsets %v remain, want at least %v", got, l.offsets[old:])
	}
}

func TestImport_RecordTimesAreTheSourcesButNeverFallOrLieAhead(t *testing.T) {
	l := startImport(t, "message.timestamp.after.max.ms", "1", maxMessageBytesConfig, "10") // neither applies to an import
	began := time.Now().UnixMilli()
	future := began + 3600_000
	appendTime := func(b *kmsg.RecordBatch) { b.Attributes |= 0x08 }
	l.conn.expect(importRequest("t", importwire.Entry{Offset: 0, Gap: 1}, nil))
	for i, timeMs := range []int64{5000, 4000, future} {
		entry := importwire.Entry{Offset: int64(1 + 2*i), TimeMs: timeMs}
		l.conn.expect(importRequest("t", entry, encode("none", values("x"), appendTime)))
		entry.Offset++
		l.conn.expect(importRequest("t", entry, encode("none", []message{{time: timeMs, value: []byte("x")}})))
	}
	got := batches(t, l.conn.fetch(fetchRequest("t", 0))[0].RecordBatches)
	if len(got) != 6 {
		t.Fatalf("got %d batches", len(got))
	}
	for i, want := range []int64{5000, 5000, 5000, 4000, got[4].MaxTimestamp, future} {
		if b := got[i]; b.MaxTimestamp != want || (b.Attributes&0x08 != 0) != (i%2 == 0) {
			t.Errorf("batch %d has the time %d and attributes %#x, want the time %d",
				i, b.MaxTimestamp, b.Attributes, want)
		}
	}
	if stored := got[4].MaxTimestamp; stored < began-60_000 || stored >= future {
		t.Errorf("a future time became %d, want about %d", stored, began)
	}
}

func TestImport_AnEntryIsStoredOnlyAtTheNextOffset(t *testing.T) {
	l := startImport(t)
	l.gap(10)
	one := func() []byte { return encode("none", values("10")) }
	for _, offset := range []int64{0, 9, 11} {
		l.conn.expect(importRequest("t", importwire.Entry{Offset: offset}, one()), kerr.OutOfOrderSequenceNumber)
		l.conn.expect(importRequest("t", importwire.Entry{Offset: offset, Gap: 1}, nil), kerr.OutOfOrderSequenceNumber)
	}
	l.conn.expect(importRequest("t", importwire.Entry{Offset: 10, Gap: 1}, one()), kerr.InvalidRequest)
	l.conn.expect(importRequest("t", importwire.Entry{Offset: 10, Gap: importwire.MaxGap + 1}, nil), kerr.InvalidRequest)
	l.conn.expect(importRequest("t", importwire.Entry{Offset: 10}, nil), kerr.InvalidRecord)
	empty := produceRequest("t", 0, one())
	empty.Topics[0].Partitions[0].UnknownTags.Set(importwire.Tag, nil)
	l.conn.expect(empty, kerr.InvalidRequest)
	l.put(0, "a")
	l.wantEverywhere("group", []int64{10})
}

func TestImport_OnlyTheImporterWritesUntilItFinishes(t *testing.T) {
	l := startImport(t)
	c, copying := l.conn, importwire.Status{Enabled: true, State: importwire.Copying, Source: testSource}
	publisher := must(harness.DialV2(l.testBroker.native.Addr().String(), ""))
	defer publisher.Close()
	publish := (&protocol.Pub{TopicID: l.stats().ID, Value: []byte("x")}).AppendFrame(nil)
	p := c.transactor("tx", time.Minute)
	l.gap(5)

	c.expect(produceRequest("t", 0, encode("none", values("x"))), kerr.NotEnoughReplicas)
	c.expect(p.add("t"), kerr.UnknownTopicOrPartition)
	if _, err := publisher.Request(protocol.OpPub, publish); !errors.Is(err, protocol.CodeBackpressure) ||
		!strings.Contains(err.Error(), waits.ImportingText) {
		t.Errorf("a native publish: %v", err)
	}
	ctx, cancel := context.WithTimeout(l.ctx(), 300*time.Millisecond) // the client retries until then
	defer cancel()
	tx := must(l.native.NewTxProducer(l.ctx(), "t", "shop", client.TxProducerOptions{}))
	if _, err := tx.Prepare(ctx, client.Record{Value: []byte("x")}); err == nil {
		t.Error("a message was prepared")
	}
	c.expect(replaceRequest("t", retentionMsConfig, "-1"))
	noError(t, l.native.SetTopic(l.ctx(), "t", []byte(`{}`)))
	if err := l.native.UpdateTopic(l.ctx(), "t", []byte(`{"import":null}`)); !errors.Is(err, protocol.CodeInvalidTopic) {
		t.Errorf("removing the setting: %v", err)
	}
	c.wantImportStatus("t", copying)

	for range 2 {
		c.expect(finishRequest("t"))
	}
	c.expect(importRequest("t", importwire.Entry{Offset: 5, Gap: 1}, nil), kerr.PolicyViolation)
	back := fmt.Appendf(nil, `{"import":{"cluster_id":"source","state":"copying","topic_id":"%x"}}`, testSource.TopicID)
	if err := l.native.UpdateTopic(l.ctx(), "t", back); !errors.Is(err, protocol.CodeInvalidTopic) {
		t.Errorf("going back to copying: %v", err)
	}
	must(publisher.Request(protocol.OpPub, publish))
	c.expect(p.add("t"))
	l.reopen()
	copying.State = importwire.Finished
	l.conn.wantImportStatus("t", copying)
	if offset := l.conn.store("t", encode("none", values("x"))); offset != 6 {
		t.Errorf("the second message has offset %d", offset)
	}
}

func TestImport_OtherTopicsRefuseIt(t *testing.T) {
	c := startBroker(t, Options{}).dial()
	c.create("plain", 1)
	c.wantImportStatus("plain", importwire.Status{Enabled: true})
	c.wantImportStatus("missing", importwire.Status{Enabled: true})
	c.expect(importCreateRequest("plain"), kerr.TopicAlreadyExists)
	c.expect(importRequest("plain", importwire.Entry{Gap: 1}, nil), kerr.PolicyViolation)
	c.expect(importRequest("plain", importwire.Entry{}, encode("none", values("x"))), kerr.PolicyViolation)
	c.expect(finishRequest("plain"), kerr.PolicyViolation)
	if tags := ask[*kmsg.DescribeConfigsResponse](c, describeRequest("plain")).Resources[0].UnknownTags; tags.Len() > 0 {
		t.Error("an ordinary client gets the tagged field")
	}
}

func TestImport_TheStartOfACompactedTopicCanBeRaisedWhileCopying(t *testing.T) {
	l := startImport(t, cleanupPolicyConfig, "compact")
	l.gap(1e10)
	l.deleteBefore(1e10)
	l.put(0, "a")
	l.conn.expect(finishRequest("t"))
	l.reopen()
	l.awaitStart(1e10)
	l.wantEverywhere("group", l.offsets)
}

func TestImport_NeedsPublishAndAdmin(t *testing.T) {
	b := startBroker(t, withUsers())
	root := b.dial().logIn("root")
	root.expect(importCreateRequest("orders"))
	gap := importRequest("orders", importwire.Entry{Gap: 1}, nil)
	for _, user := range []string{"producer", "admin", "stranger"} {
		b.dial().logIn(user).expect(gap, kerr.TopicAuthorizationFailed)
	}
	b.dial().logIn("producer").expect(finishRequest("orders"), kerr.TopicAuthorizationFailed)
	b.dial().logIn("stranger").wantImportStatus("orders", importwire.Status{Enabled: true})
	root.expect(gap)
}

func TestImport_KeepsTheSourcesAppendTimes(t *testing.T) {
	times := []int64{5000, 4990, time.Now().UnixMilli() + 3600_000}
	appendTime := func(b *kmsg.RecordBatch) { b.Attributes |= 0x08 }
	b := startBroker(t, Options{})
	c := b.dial()
	c.expect(importCreateRequest("t"))
	for i, codec := range []string{"none", "zstd", "gzip"} {
		m := message{time: times[i], value: []byte("x")}
		entry := importwire.Entry{Offset: int64(2 * i), TimeMs: times[i]}
		c.expect(importRequest("t", entry, encode(codec, []message{m, m}, appendTime)))
	}
	c.expect(finishRequest("t", "message.timestamp.type", "LogAppendTime"))
	b.restart()
	c = b.dial()
	var got []int64
	for _, fetched := range batches(t, c.fetch(fetchRequest("t", 0))[0].RecordBatches) {
		if fetched.Attributes&0x08 != 0 {
			got = append(got, fetched.MaxTimestamp)
		}
	}
	if !slices.Equal(got, times) {
		t.Errorf("the append times %v became %v", times, got)
	}
	if found := c.offset("t", times[2]).Offset; found != 4 {
		t.Errorf("the last time is found at offset %d, want 4", found)
	}
}

package kafka

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

// wantStart checks every place where Kafka clients learn the log start offset.
func (l *keyedLog) wantStart(want int64) {
	l.t.Helper()
	l.until("the start is committed", func() bool {
		stats := must(l.engine.Stats(l.ctx(), coord.Query{Topics: true, Topic: "t"}))
		return int64(stats.Coord.Topics[0].LogStarts[0]) == want+1
	})
	listed, fetched := l.conn.offset("t", earliestOffsetQuery).Offset, l.conn.fetch(fetchRequest("t", want))[0]
	if listed != want || fetched.LogStartOffset != want || fetched.ErrorCode != 0 {
		l.t.Fatalf("ListOffsets gives %d and Fetch %d with error %d, want %d",
			listed, fetched.LogStartOffset, fetched.ErrorCode, want)
	}
	if code := l.conn.fetch(fetchRequest("t", want-1))[0].ErrorCode; code != api.ErrOffsetOutOfRange {
		l.t.Fatalf("a fetch before offset %d: error %d", want, code)
	}
}

func (l *keyedLog) deleteBefore(offset, wantStart int64, wantCode int16) {
	l.t.Helper()
	req := &kmsg.DeleteRecordsRequest{Topics: []kmsg.DeleteRecordsRequestTopic{
		{Topic: "t", Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: offset}}},
	}}
	p := ask[*kmsg.DeleteRecordsResponse](l.conn, req).Topics[0].Partitions[0]
	if p.LowWatermark != wantStart || p.ErrorCode != wantCode {
		l.t.Fatalf("deleting before %d gives the start %d and error %d", offset, p.LowWatermark, p.ErrorCode)
	}
}

func (l *keyedLog) setConfig(name, value string) {
	l.conn.receiveAfter(editRequest("t", kmsg.IncrementalAlterConfigOpSet, name, value))
}

func TestLogStart_MovesOnlyWithDeleteRecords(t *testing.T) {
	l := startCompacted(t, cleanupPolicyConfig, "compact,delete")
	l.put("none", "a", "1", "b", "1", "c", "1", "a", "2", "c", "2", "d", "1")
	l.awaitSurvivors(4)
	l.wantStart(0)
	l.deleteBefore(2, 2, 0) // an offset that compaction has removed
	l.wantStart(2)
	l.want("Kafka", l.fetchOffsets(2), []int64{3, 4, 5})
	l.deleteBefore(4, 4, 0) // within a batch
	l.deleteBefore(1, 4, 0)
	for _, life := range []string{"first", "second"} {
		l.wantStart(4)
		l.want("Kafka", l.fetchOffsets(4), []int64{4, 5})
		l.want("a lookup by time", []int64{l.conn.offset("t", 1).Offset}, []int64{4})
		l.want("the reader", l.read(client.Earliest()), []int64{4, 5})
		l.want("a reader by time", l.read(client.AtTime(time.Unix(1, 0))), []int64{4, 5})
		l.want("a new group", l.consume(life, 2), []int64{4, 5})
		if found := must(l.native.Find(l.ctx(), "t", client.FindOptions{Key: []byte("a")})); len(found.Messages) > 0 {
			t.Error("a search finds a deleted message")
		}
		if trace := must(l.native.Trace(l.ctx(), "t", 0, 4, client.TraceOptions{})); !trace.Removed || trace.Compacted {
			t.Errorf("the trace of a deleted message: %+v", trace)
		}
		l.restart()
		l.connect()
	}
	l.setConfig(cleanupPolicyConfig, "delete")
	l.put("none", "e", "1", "f", "1")
	l.deleteBefore(7, 7, 0) // beyond the compacted part
	l.wantStart(7)
	l.want("the reader", l.read(client.Earliest()), []int64{7})
	if p := l.conn.produced("t", encode("none", l.published[:1])); p.LogStartOffset != 7 {
		t.Errorf("Produce reports the start %d", p.LogStartOffset)
	}
}

func TestLogStart_SurvivesTurningCompactionOn(t *testing.T) {
	l := startCompacted(t, cleanupPolicyConfig, "delete")
	l.put("none", "a", "1", "b", "1", "b", "2")
	l.deleteBefore(1, 1, 0)
	l.setConfig(cleanupPolicyConfig, "compact")
	l.awaitSurvivors(1)
	l.restart()
	l.connect()
	l.wantStart(1)
}

func TestConfigs_CleanupPolicyFollowsTheNativeSetting(t *testing.T) {
	l := startCompacted(t)
	want := func(policy string, compacting bool) {
		t.Helper()
		if got := l.conn.config("t", cleanupPolicyConfig); got != policy || l.stats().Active != compacting {
			t.Fatalf("policy %q, compacting %t; want %q, %t", got, l.stats().Active, policy, compacting)
		}
		if strings.Contains(policy, "delete") {
			l.deleteBefore(0, 0, 0)
		} else {
			l.deleteBefore(0, -1, api.ErrPolicyViolation)
		}
	}
	must(0, l.update(`{"compact":false}`))
	want("delete", false)
	l.setConfig(cleanupPolicyConfig, "compact")
	want("compact", true)

	l.setConfig(retentionMsConfig, "3600000")
	must(0, l.update(`{"compact":false}`))
	want("", false) // the limit stays dormant
	must(0, l.update(`{"compact":true}`))
	want("compact", true)

	must(0, l.update(`{"kafka":{},"retention_ms":0}`))
	l.setConfig("segment.ms", "5")
	want("compact", true)
	must(0, l.update(`{"retention_ms":3600000}`))
	want("compact,delete", true)
}

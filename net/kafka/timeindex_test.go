package kafka

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/client"
)

// consumedTimes returns the offset and timestamp of every message that a consumer of "t" gets.
func (l *keyedLog) consumedTimes() (messages []message) {
	const logAppendTime = 1 << 3
	position, end := l.conn.offset("t", earliestOffsetQuery).Offset, l.conn.offset("t", latestOffsetQuery).Offset
	for position < end {
		for _, b := range batches(l.t, l.conn.fetch(fetchRequest("t", position))[0].RecordBatches) {
			for _, m := range decode(l.t, b.AppendTo(nil)) {
				if b.Attributes&logAppendTime != 0 {
					m.time = b.MaxTimestamp
				}
				if m.offset >= position {
					messages, position = append(messages, m), m.offset+1
				}
			}
		}
	}
	return messages
}

// checkLookups compares lookups by time with a linear search of messages.
func (l *keyedLog) checkLookups(random *rand.Rand, messages []message) {
	l.t.Helper()
	latest := slices.MaxFunc(messages, func(a, b message) int { return cmp.Compare(a.time, b.time) }).time
	asked := []int64{maxTimestampQuery, 0, latest, latest + 1}
	for range 30 {
		asked = append(asked, max(messages[random.IntN(len(messages))].time+random.Int64N(2), 0))
	}
	for _, timeMs := range asked {
		least, want := timeMs, message{offset: -1, time: -1}
		if timeMs == maxTimestampQuery {
			least = latest
		}
		if i := slices.IndexFunc(messages, func(m message) bool { return m.time >= least }); i >= 0 {
			want = messages[i]
		}
		if got := l.conn.offset("t", timeMs); got.ErrorCode != 0 || got.Offset != want.offset || got.Timestamp != want.time {
			l.t.Fatalf("time %d: got %+v, want offset %d at %d", timeMs, got, want.offset, want.time)
		}
	}
}

// putTimes stores about 400 KB of messages with keys that repeat. Their times lie around centerMs, or are missing.
func (l *keyedLog) putTimes(random *rand.Rand, centerMs int64) {
	for range 10 {
		first := len(l.published)
		for range 1 + random.IntN(20) {
			m := message{offset: int64(len(l.published)), key: fmt.Append(nil, random.IntN(500)), value: make([]byte, 4000)}
			m.time = centerMs + m.offset + random.Int64N(100)
			if random.IntN(20) == 0 {
				m.time = -random.Int64N(2)
			}
			l.published = append(l.published, m)
		}
		l.conn.store("t", encode("none", l.published[first:]))
	}
}

func TestTimeIndex_LookupsEqualALinearSearch(t *testing.T) {
	l := startCompacted(t, cleanupPolicyConfig, "delete")
	random := rand.New(rand.NewPCG(1, 2))
	for step := range 14 {
		centerMs := time.Now().UnixMilli() + (random.Int64N(3)-1)*600_000
		l.putTimes(random, centerMs)
		producer := must(l.native.NewProducer(l.ctx(), "t", client.ProducerOptions{}))
		for _, at := range []time.Time{{}, time.UnixMilli(centerMs + 5000)} {
			must(producer.Send(l.ctx(), client.Record{Value: make([]byte, 70_000), Properties: client.Properties{Time: at}}))
		}
		switch step {
		case 3, 11:
			l.conn.setTimestampType("t", "LogAppendTime")
		case 5:
			l.conn.setTimestampType("t", "CreateTime")
		case 4, 7, 12:
			start := l.conn.offset("t", latestOffsetQuery).Offset - 50 - random.Int64N(100)
			l.deleteBefore(start, start, 0)
		case 9:
			ask[*kmsg.DeleteTopicsResponse](l.conn, &kmsg.DeleteTopicsRequest{Version: 4, TopicNames: []string{"t"}})
			l.conn.create("t", 1)
			l.putTimes(random, 1000)
		}
		if step%2 == 1 { // everything is in segments afterwards
			_ = l.native.Close()
			l.restart()
			l.connect()
		}
		l.checkLookups(random, l.consumedTimes())
	}
}

func TestTimeIndex_FindsOnlySurvivorsOfCompaction(t *testing.T) {
	l := &keyedLog{testBroker: startBroker(t, Options{})}
	l.connect()
	l.conn.create("t", 1, cleanupPolicyConfig, "compact,delete", "max.compaction.lag.ms", "1")
	random := rand.New(rand.NewPCG(3, 4))
	for _, centerMs := range []int64{5000, 9000, 5000, 5000, 5000} {
		l.putTimes(random, centerMs)
	}
	var survivors []message
	for _, offset := range l.survivors() {
		survivors = append(survivors, l.published[offset])
	}
	l.awaitSurvivors(len(survivors))
	l.checkLookups(random, survivors)
	l.restart()
	l.connect()
	l.checkLookups(random, survivors)
	start := l.conn.offset("t", maxTimestampQuery).Offset + 1
	l.deleteBefore(start, start, 0)
	l.checkLookups(random, slices.DeleteFunc(survivors, func(m message) bool { return m.offset < start }))
}

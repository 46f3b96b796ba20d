package kafka

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/protocol"
)

func startPlain(t *testing.T, o Options) *keyedLog {
	l := &keyedLog{testBroker: startBroker(t, o)}
	l.connect()
	l.conn.create("t", 1)
	return l
}

// redrive publishes a redriven message that has one header.
func (l *keyedLog) redrive(key, value, header, headerValue string) error {
	p := must(l.native.NewProducer(l.ctx(), "t", client.ProducerOptions{}))
	defer p.Close(l.ctx())
	r := client.Record{Key: []byte(key), Value: []byte(value), Redriven: true}
	r.Properties.Headers = []client.Header{{Name: header, Value: []byte(headerValue)}}
	_, err := p.Send(l.ctx(), r)
	if err == nil {
		l.published = append(l.published, message{key: r.Key, value: r.Value})
	}
	return err
}

func (l *keyedLog) redriveTo(group, key, value string) {
	must(0, l.redrive(key, value, batch.GroupHeader, group))
}

func TestGroupCopies_AreSkippedInMemoryInSegmentsAndInFiles(t *testing.T) {
	l := startPlain(t, Options{Sendfile: true})
	large := strings.Repeat("v", 50_000)
	var visible, all []int64
	for offset := range int64(60) {
		all = append(all, offset)
		if offset == 0 || offset%20 >= 18 { // the first, two pairs in the middle, and the last two
			l.redriveTo("mailer", "k", large)
			continue
		}
		l.put("none", "k", large)
		visible = append(visible, offset)
	}
	for _, source := range []string{"the tail and written segments", "cold segments", "verified segments"} {
		if source == "cold segments" {
			l.restart()
			l.connect()
		}
		l.want("Kafka from "+source, l.fetchOffsets(0), visible)
		l.want("a reader from "+source, l.read(client.Earliest()), visible)
	}
	if l.kafka.Stats().SendfileBytes == 0 {
		t.Error("the messages between the copies did not leave by sendfile")
	}
	l.want("Kafka at the last copies", l.fetchOffsets(58), nil)
	l.want("a reader at the last copies", l.read(client.AtSequence(59)), nil)
	l.want("another group", l.consume("billing", len(visible)), visible)
	l.want("their group", l.consume("mailer", len(all)), all)

	r := must(l.native.NewReader(l.ctx(), "t", client.ReaderOptions{GroupCopies: true}))
	defer r.Close()
	if m := must(r.Next(l.ctx())); m.Sequence != 1 || !m.Redriven {
		t.Errorf("a reader that asks for copies begins at %d", m.Sequence)
	}
}

func TestGroupCopies_AreNoLagOfOtherGroups(t *testing.T) {
	l := startPlain(t, Options{})
	l.put("none", "k", "first")
	l.consume("billing", 1)
	commit := commitRequest("kafka", "t")
	commit.Topics[0].Partitions[0].Offset = 1
	l.conn.send(commit)
	l.conn.receive(commit)
	awaitLag := func(want uint64) {
		await.Until(t, fmt.Sprint("both groups lag by ", want), func() error {
			kafka := must(l.kafka.Groups(l.ctx(), l.engine, coord.Query{}))[0].Topics[0].Partitions[0]
			native := must(l.engine.Stats(l.ctx(), coord.Query{Groups: true, Group: "billing"})).Coord.Groups[0]
			if kafka.Lag != want || native.Waiting != want || (want == 0 && (kafka.LagMs == nil || *kafka.LagMs != 0)) {
				return fmt.Errorf("Kafka: %+v; native: %d", kafka, native.Waiting)
			}
			return nil
		})
	}
	for range 2 {
		l.redriveTo("mailer", "k", "again")
		l.redriveTo("mailer", "k", "again")
		awaitLag(0)
	}
	l.put("none", "k", "second")
	awaitLag(1)
}

func TestGroupCopies_CompactionWaitsForTheirGroupAndKeepsTheNewerValue(t *testing.T) {
	l := startCompacted(t)
	l.put("none", "apple", "old", "apple", "new")
	l.awaitSurvivors(1)
	l.want("the group", l.consume("mailer", 1), []int64{1})
	l.redriveTo("mailer", "apple", "old")
	l.put("none", "pear", "1", "pear", "2")
	l.until("compaction waits for the group", func() bool { return l.stats().Stall.Group == "mailer" })
	l.want("a reader before compaction", l.read(client.Earliest()), []int64{1, 3, 4})
	l.want("the group", l.consume("mailer", 3), []int64{2, 3, 4})
	l.awaitSurvivors(2)
	l.want("a reader", l.read(client.Earliest()), []int64{1, 4})
	l.want("Kafka", l.fetchOffsets(0), []int64{1, 4})
}

func TestCompaction_RefusesARedriveToAllGroupsExceptOfATransaction(t *testing.T) {
	l := startCompacted(t)
	err := l.redrive("apple", "old", "other", "header")
	if !errors.Is(err, protocol.CodeInvalidTopic) || !strings.Contains(err.Error(), "redrive to the failed group alone") {
		t.Errorf("a redrive to all groups: %v", err)
	}
	must(0, l.redrive("apple", "undecided", batch.TransactionHeader, "id"))
	l.want("a reader", l.read(client.Earliest()), []int64{0})
	l.want("Kafka", l.fetchOffsets(0), []int64{0})
}

func TestFetch_NeverServesDeadLetters(t *testing.T) {
	l := startPlain(t, Options{})
	l.put("none", "k", "secret")
	k := must(l.native.NewConsumer(l.ctx(), "t", "g", client.ConsumerOptions{}))
	must(0, (<-k.Messages()).NackSync(l.ctx(), client.NackOptions{Reason: client.NackReject}))
	must(awaitReader(t, l.native, "$dlq.g").Next(l.ctx()))
	p := ask[*kmsg.FetchResponse](l.conn, fetchRequest("$dlq.g", 0)).Topics[0].Partitions[0]
	if p.ErrorCode != api.ErrUnknownTopicOrPartition || len(p.RecordBatches) > 0 {
		t.Errorf("error code %d and %d bytes", p.ErrorCode, len(p.RecordBatches))
	}
}

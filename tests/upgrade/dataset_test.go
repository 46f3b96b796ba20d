package upgrade

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

const (
	partitions = 4 // one for each of four shards
	// Each partition gets two messages of each fate, interleaved, so that acknowledgements leave gaps.
	perFate      = 2 * partitions
	perPartition = 2 * uint64(fates)
)

// A fate is what happens to a message before the broker stops.
type fate uint64

const (
	inFlight fate = iota // delivered and not acknowledged
	retried              // failed twice, and in flight for the third time
	rejected             // dead-lettered
	delayed              // due in a week
	acked
	fates
)

func fateOf(sequence uint64) fate { return fate(sequence-1) % fates }

// A dataset is a topic with every kind of durable state. One version writes it and the other verifies it.
type dataset struct {
	*deployment
	topic   string
	topicID uint16
	// Group gaps treats each message according to its fate. Group backoff fails the retried messages once, which postpones them by a
	// day, and acknowledges all others.
	gaps, backoff string
	described     surface
	states        []state
}

// A state is stored data that came with a later feature level. It has topics and groups of its own.
type state interface {
	// verify checks the data against what the test wrote, before or after finish, and changes nothing. It also runs
	// against the release that wrote the data, so it must not use the working tree's Go client.
	verify(d *deployment)
	// finish uses the data and completes the work that was open. It can run only once.
	finish(d *deployment)
}

// stateWriters lists the states by release, except for writeCompacted, which must run first. Run files, spread
// definitions, aborted ranges on disk, stamps, the clock, a Kafka cluster of several replica groups, saved leases, the
// time index of segments and the trash need special deployments, so they have their own tests.
var stateWriters = [][]func(d *deployment, prefix string) state{
	2: {writeLevel2},
	3: {writeGrown, writeKeyedQueue, writeTransactions},
	4: {writeShareGroup, writeConsumerGroup, writeTransactionsV2},
	5: {writeImported, writeOverriddenQueue},
	6: {writeHeldIDs, writeCancellations, writeLimitedQueues, writeSparseBatches},
	7: {}, // no format changed
	8: {}, // no format changed
	9: {}, // no format changed
}

func writeDataset(d *deployment, topic string) *dataset {
	t := d.t
	ds := &dataset{deployment: d, topic: topic, gaps: topic + "-gaps", backoff: topic + "-backoff"}
	for _, command := range []string{
		"topics create %[1]s-deleted", "pub %[1]s-deleted x", "topics delete %[1]s-deleted",
		"topics create %[1]s --partitions 4 --retention 30d --retention-bytes 1073741824",
		"groups create %[1]s-gaps --topic %[1]s --retry 10ms --max-attempts 100 --lease 5m --strategy circle",
		"groups create %[1]s-backoff --topic %[1]s --retry 24h --lease 5m",
		"topics create %[1]s-soon --partitions 1",
	} {
		d.cli(d.tools, fmt.Sprintf(command, topic)).output(t)
	}
	// Deleting a topic causes a checkpoint, and so may the wait for compaction. Both come early, so that a killed
	// broker leaves the rest in its journal.
	writers := upTo(d.release, stateWriters)
	if d.release.level >= compactionLevel {
		writers = append(writers, writeCompacted)
	}
	if d.release.level >= sparseBatchLevel {
		produceThinnedTopic(d, topic) // now, so that one wait for compaction serves both topics
	}
	for _, write := range slices.Backward(writers) {
		s := write(d, topic)
		s.verify(d)
		ds.states = append(ds.states, s)
	}
	conn := d.dialVersion1()
	defer conn.Close()
	info, err := conn.Declare(topic, partitions)
	check(t, err)
	ds.topicID = info.TopicID
	ds.publish(1, perPartition, false)
	// The responses are in the order of the fates. The consumers do not leave, so members and leases are stored too.
	const consumer = "-topic %s -group %s -deliveries %d %s"
	d.respond(fmt.Sprintf(consumer, topic, ds.backoff, 4*perFate, "ack retry ack hold ack"))
	// Three deliveries of each retried message, and one of the other messages that are due.
	d.respond(fmt.Sprintf(consumer, topic, ds.gaps, 6*perFate, "hold retry reject hold ack"))
	d.awaitGroup(topic, ds.gaps, perFate, perFate)
	ds.described = ds.describe()
	d.cli(d.tools, "pub "+topic+"-soon due --delay 3s").output(t)
	return ds
}

// verify checks all of the dataset's state. It completes the work that was open, so it can run only once.
func (ds *dataset) verify() {
	ds.verifyMessages()
	for _, s := range ds.states {
		s.finish(ds.deployment)
	}
	ds.verifyGroups()
	ds.verifyStates()
}

// verifyCopy is verify without finishing the states, so it can run once for each copy of the data.
func (ds *dataset) verifyCopy() {
	ds.verifyMessages()
	ds.verifyGroups()
}

// verifyGroups consumes the pending messages, and checks that they are the right ones.
func (ds *dataset) verifyGroups() {
	t := ds.t
	ds.awaitGroup(ds.topic, ds.gaps, perFate, perFate)

	// A marker at the end of each partition shows that the broker has passed over everything that it must not deliver.
	const marker = perPartition + 1
	ds.publish(marker, marker, false)
	c := ds.dial()
	defer c.Close()
	ds.consume(c, ds.gaps, 2*perFate+partitions, func(m *client.Message) error {
		if f := fateOf(m.Sequence); m.Sequence != marker && f != inFlight && (f != retried || m.Attempt < 3) {
			return fmt.Errorf("unexpected delivery, attempt %d", m.Attempt)
		}
		return m.AckSync(bounded(t))
	})
	ds.consume(c, ds.backoff, partitions, func(m *client.Message) error {
		if m.Sequence != marker {
			return fmt.Errorf("unexpected delivery, attempt %d", m.Attempt)
		}
		return m.AckSync(bounded(t))
	})
	ds.awaitGroup(ds.topic, ds.gaps, 3*perFate+partitions, perFate)
	ds.awaitGroup(ds.topic, ds.backoff, 3*perFate+partitions, 0)
	if got := ds.cli(ds.tools, "sub "+ds.topic+"-soon --group g --count 1").output(t); got != "due\n" {
		t.Errorf("the message with a short delay is %q", got)
	}
}

func (ds *dataset) verifyStates() {
	for _, s := range slices.Backward(ds.states) {
		s.verify(ds.deployment)
	}
}

// rewind makes the dataset expect what restoring a backup that is not final does to it.
func (ds *dataset) rewind() {
	for _, s := range ds.states {
		if s, ok := s.(interface{ rewind() }); ok {
			s.rewind()
		}
	}
}

// verifyMessages checks what consuming does not change: deduplication state, settings, dead letters and the messages' bytes.
func (ds *dataset) verifyMessages() {
	t := ds.t
	ds.publish(1, perPartition, true)
	compare(t, ds.described, ds.describe(), perFate)
	ds.verifyStates()
	c := ds.dial()
	defer c.Close()
	stored, err := ds.Node(ds.leader()).Stored(ds.topic)
	check(t, err)
	ds.consume(c, fmt.Sprint("audit-", rand.Uint64()), int(stored)-perFate, func(m *client.Message) error {
		if fateOf(m.Sequence) == delayed {
			return errors.New("delivered before it was due")
		}
		return m.AckSync(bounded(t))
	})
}

// describe records the settings and dead letters, and that the deleted topic is absent.
func (ds *dataset) describe() surface {
	s := surface{"exit code for the deleted topic": fmt.Sprint(ds.cli(ds.tools, "topics describe "+ds.topic+"-deleted").code)}
	for _, command := range []string{"groups describe --json --settings " + ds.gaps, "dlq export " + ds.gaps} {
		s.addJSON(command, ds.cli(ds.tools, command).output(ds.t), func(string) bool { return false })
	}
	s["topic settings"], _, _ = strings.Cut(ds.cli(ds.tools, "topics describe "+ds.topic).output(ds.t), "\npartition\t")
	return s
}

// message returns the publish that belongs at a position.
func (ds *dataset) message(partition uint16, sequence uint64) *protocol.Pub {
	p := &protocol.Pub{TopicID: ds.topicID, Partition: partition, ProducerID: 7, ProducerSeq: sequence,
		Key: fmt.Appendf(nil, "%d/%d", partition, sequence), Value: make([]byte, 37*(sequence-1))}
	switch f := fateOf(sequence); {
	case f == delayed:
		p.Flags, p.DelayMs = protocol.PubFlagDelay, 7*24*3600*1000
	case f == acked && partition == 0:
		p.Value = make([]byte, 1<<20) // fills a segment
	}
	rand.NewChaCha8([32]byte{byte(ds.topicID), byte(partition), byte(sequence)}).Read(p.Value)
	return p
}

// publish sends a range of sequences to every partition, and checks whether the broker treats them as duplicates.
func (ds *dataset) publish(first, last uint64, duplicates bool) {
	t := ds.t
	conn := ds.dialVersion1()
	defer conn.Close()
	for sequence := first; sequence <= last; sequence++ {
		for partition := range uint16(partitions) {
			r := publishThroughBackpressure(t, conn, ds.message(partition, sequence))
			if r.Sequence != sequence || (r.Flags&protocol.ResultFlagDeduplicated != 0) != duplicates {
				t.Fatalf("publish %d/%d of %s: got %+v, want deduplicated = %t", partition, sequence, ds.topic, r, duplicates)
			}
		}
	}
}

// publishThroughBackpressure repeats a publish that a small journal on a busy disk refuses.
func publishThroughBackpressure(t *testing.T, conn *harness.Conn, p *protocol.Pub) (r protocol.PubResult) {
	t.Helper()
	await.Until(t, "the broker accepts a publish", func() (err error) {
		r, err = conn.Publish(p)
		return err
	})
	return r
}

// consume joins a group and passes n deliveries to handle, after checking their bytes.
func (ds *dataset) consume(c *client.Client, group string, n int, handle func(*client.Message) error) {
	t := ds.t
	t.Helper()
	k, err := c.NewConsumer(bounded(t), ds.topic, group, client.ConsumerOptions{CreditBytes: 16 << 20})
	check(t, err)
	for range n {
		m := site.Receive(t, k)
		if want := ds.message(m.Partition, m.Sequence); !bytes.Equal(m.Key, want.Key) || !bytes.Equal(m.Value, want.Value) {
			t.Fatalf("group %s, message %d/%d: the key or value has changed", group, m.Partition, m.Sequence)
		}
		if err := handle(m); err != nil {
			t.Fatalf("group %s, message %d/%d: %v", group, m.Partition, m.Sequence, err)
		}
	}
}

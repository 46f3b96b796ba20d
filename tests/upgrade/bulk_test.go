package upgrade

import (
	"bytes"
	"encoding/binary"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

const (
	// bulkCallMessages of 1 KiB fill two rounds.
	bulkCallMessages = 2048
	// maxBulkCalls bounds the data of a broker that never uses a run file. About 30 calls are enough.
	maxBulkCalls = 300
)

// Batches to a busy partition are written from where they were encoded, and sent to followers in pieces. Each step
// ends with a kill, after which the other version opens the data. As in the test of run files, nothing runs in parallel.
func TestBulkBatches_ReplicateBothWaysAndOpenInTheOtherVersion(t *testing.T) {
	for _, top := range topologies {
		t.Run(top.name, func(t *testing.T) { exchangeBulkBatches(t, newest, top) })
	}
}

func exchangeBulkBatches(t *testing.T, release *version, top topology) {
	release.skipIfMissing(t)
	release.needPrograms(t)
	current.needPrograms(t)
	d := release.prepare(t, top)
	for _, n := range d.Nodes {
		n.Config["segment_max_bytes"], n.Config["journal_file_bytes"] = 16<<20, 16<<20
		n.Config["peer_tls"] = top.nodes > 1
	}
	d.startAll(release)
	d.cli(release, "topics create bulk --partitions 1").output(t)
	d.stopAll()
	topic := &bulkTopic{deployment: d}
	for _, roles := range []struct{ leader, followers *version }{{current, release}, {release, current}} {
		d.launch(0, roles.leader)
		for i := 1; i < top.nodes; i++ {
			d.launch(i, roles.followers)
		}
		d.awaitHealthy()
		if top.nodes > 1 {
			d.lead(0)
		}
		topic.fill()
		d.killAll()
	}
	d.startAll(current)
	if top.nodes > 1 {
		d.restart(1, release)
		d.lead(1) // the release serves what this version stored as a follower
	}
	topic.verify()
	d.wantNoRejectedFrames()
}

// A bulkTopic has one partition, whose messages follow from their sequences.
type bulkTopic struct {
	*deployment
	last uint64
}

func bulkMessage(sequence uint64) []byte {
	var seed [32]byte
	binary.BigEndian.PutUint64(seed[:], sequence)
	value := make([]byte, 1<<10)
	rand.NewChaCha8(seed).Read(value)
	return value
}

// fill publishes until a run file has become a segment on every node.
func (b *bulkTopic) fill() {
	t, c := b.t, b.dial()
	defer c.Close()
	p, err := c.NewProducer(bounded(t), "bulk", client.ProducerOptions{})
	check(t, err)
	for range maxBulkCalls {
		records := make([]client.Record, bulkCallMessages)
		for i := range records {
			b.last++
			records[i].Value = bulkMessage(b.last)
		}
		_, err := p.SendBatch(bounded(t), records)
		check(t, err)
		if b.allHaveLinked() {
			check(t, p.Close(bounded(t)))
			return
		}
	}
	t.Fatalf("a node did not use run files for %d MiB of batches", maxBulkCalls*bulkCallMessages>>10)
}

func (b *bulkTopic) allHaveLinked() bool {
	for i := range b.Nodes {
		var metrics strings.Builder
		check(b.t, b.Node(i).Fetch("/metrics", &metrics))
		if !writtenOnce.MatchString(metrics.String()) {
			return false
		}
	}
	return true
}

func (b *bulkTopic) verify() {
	t, c := b.t, b.dial()
	defer c.Close()
	for i := range b.Nodes {
		b.awaitStored(i, "bulk", b.last)
	}
	k, err := c.NewConsumer(bounded(t), "bulk", "audit", client.ConsumerOptions{})
	check(t, err)
	for sequence := uint64(1); sequence <= b.last; sequence++ {
		m := site.Receive(t, k)
		if m.Sequence != sequence || !bytes.Equal(m.Value, bulkMessage(sequence)) {
			t.Fatalf("message %d is missing or has changed: got sequence %d", sequence, m.Sequence)
		}
		check(t, m.Ack())
	}
}

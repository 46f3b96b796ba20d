package upgrade

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

const (
	// runMessageBytes is near the largest round that is split, so that few round trips make a partition busy.
	runMessageBytes = 3 << 20
	// maxRunMessages bounds the data of a broker that never uses a run file. About 15 messages are enough.
	maxRunMessages = 150
	// maxRunKills bounds the kills that may come just after a checkpoint.
	maxRunKills = 5
)

var writtenOnce = regexp.MustCompile(`(?m)^mortarmq_shard_written_once_bytes_total\S* [1-9]`)

// A broker uses run files only above 4 MiB/s, so this test and its cases do not run in parallel with others.
func TestRunFiles_SurviveUpgradeAndRollback(t *testing.T) {
	for _, release := range supported {
		for _, top := range topologies {
			for how, end := range endings {
				t.Run(release.name+"/"+top.name+" "+how, func(t *testing.T) {
					release.skipIfMissing(t)
					release.needPrograms(t)
					current.needPrograms(t)
					d := release.prepare(t, top)
					for _, n := range d.Nodes {
						n.Config["segment_max_bytes"], n.Config["journal_file_bytes"] = 16<<20, 16<<20
					}
					d.startAll(release)
					d.cli(release, "topics create runs --partitions 4").output(t)
					runs := &busyPartition{deployment: d}
					for _, next := range []*version{current, release} {
						if how == "killed" {
							runs.fillAndKill()
						} else {
							runs.fill(d.Node(d.leader()))
							end(d)
						}
						d.startAll(next)
						runs.verify()
					}
				})
			}
		}
	}
}

// A busyPartition is the last partition of the topic runs.
type busyPartition struct {
	*deployment
	last uint64
}

func runMessage(sequence uint64) []byte {
	value := make([]byte, runMessageBytes)
	rand.NewChaCha8([32]byte{byte(sequence), byte(sequence >> 8)}).Read(value)
	return value
}

// fill publishes until one run file has become a segment, and the last message is in another.
func (b *busyPartition) fill(leader *harness.Daemon) {
	t := b.t
	conn, err := harness.Dial(leader.ClientAddr, "upgrade")
	check(t, err)
	defer conn.Close()
	topic, err := conn.Declare("runs", partitions)
	check(t, err)
	for range maxRunMessages {
		b.last++
		p := &protocol.Pub{
			TopicID: topic.TopicID, Partition: partitions - 1, ProducerID: 7, ProducerSeq: b.last,
			Value: runMessage(b.last),
		}
		publishThroughBackpressure(t, conn, p)
		if writtenOnce.MatchString(b.get("/metrics")) && b.endsInRunFile(leader) {
			t.Logf("%s has written run files by message %d", b.launched.name, b.last)
			return
		}
	}
	t.Fatalf("%s did not use run files for %d large messages", b.launched.name, maxRunMessages)
}

// fillAndKill leaves the leader with a run file that its recovery must read. It starts over if a checkpoint has made
// the run files redundant.
func (b *busyPartition) fillAndKill() {
	for range maxRunKills {
		leader := b.Node(b.leader())
		b.fill(leader)
		b.killAll()
		if b.endsInRunFile(leader) && b.hasRunAfterCheckpoint(leader) {
			return
		}
		b.t.Logf("a checkpoint of %s has covered message %d", b.launched.name, b.last)
		b.startAll(b.launched)
	}
	b.t.Fatalf("in %d kills, %s left no run file that recovery needs", maxRunKills, b.launched.name)
}

// hasRunAfterCheckpoint reports whether a round above its journal's checkpoint has records in a run file.
func (b *busyPartition) hasRunAfterCheckpoint(n *harness.Daemon) bool {
	for _, shard := range []string{".", "shard-*"} {
		journals, err := filepath.Glob(filepath.Join(n.DataDir, shard, "journal/*"))
		check(b.t, err)
		for _, journal := range journals {
			if runFiles, _ := filepath.Glob(filepath.Join(journal, "run-*.mmr")); len(runFiles) == 0 {
				continue
			}
			var checkpoint, round, lastWithRun uint64
			for _, line := range b.dump(journal) {
				switch {
				case line.Type == "table" && line.Current:
					checkpoint = line.Round
				case line.Type == "round":
					round = line.Round
				case line.Type == "run":
					lastWithRun = max(lastWithRun, round)
				}
			}
			if lastWithRun > checkpoint {
				return true
			}
		}
	}
	return false
}

func (b *busyPartition) endsInRunFile(n *harness.Daemon) bool {
	start := runMessage(b.last)[:32]
	for _, shard := range []string{".", "shard-*"} {
		files, err := filepath.Glob(filepath.Join(n.DataDir, shard, "journal/*/run-*.mmr"))
		check(b.t, err)
		for _, file := range slices.Backward(files) {
			// A running broker may have removed the file.
			if content, err := os.ReadFile(file); err == nil && bytes.Contains(content, start) {
				return true
			}
		}
	}
	return false
}

func (b *busyPartition) verify() {
	t := b.t
	for i := range b.Nodes {
		b.awaitStored(i, "runs", b.last)
	}
	c := b.dial()
	defer c.Close()
	group := fmt.Sprint("audit-", b.last)
	k, err := c.NewConsumer(bounded(t), "runs", group, client.ConsumerOptions{CreditBytes: 16 << 20})
	check(t, err)
	for sequence := uint64(1); sequence <= b.last; sequence++ {
		m := site.Receive(t, k)
		if m.Sequence != sequence || !bytes.Equal(m.Value, runMessage(sequence)) {
			t.Fatalf("message %d is missing or has changed: got sequence %d", sequence, m.Sequence)
		}
		check(t, m.Ack())
	}
}

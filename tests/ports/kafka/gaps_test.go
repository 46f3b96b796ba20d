package kafka

import (
	"context"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/importwire"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// These tests fill a topic as an importer would, and follow its gaps through what an operator does to a broker.

// importGaps creates shareTopic with a leading gap, inner gaps of every size, and a trailing one. It returns the
// offsets of the messages, each of which has its offset as its value, and the end.
func (w *wire) importGaps() (offsets []int64, end int64) {
	w.t.Helper()
	return w.importBetween([]int64{1 << 32, 1, 4097, 1 << 24, 1e12, 1 << 32})
}

// importBetween is importGaps for the given gaps, with one message between each two.
func (w *wire) importBetween(gaps []int64) (offsets []int64, end int64) {
	w.t.Helper()
	topic := kmsg.CreateTopicsRequestTopic{Topic: shareTopic, NumPartitions: 1, ReplicationFactor: -1}
	topic.UnknownTags.Set(importwire.Tag, importwire.Source{ClusterID: "old", TopicID: [16]byte{15: 1}}.Append(nil))
	created := w.do(&kmsg.CreateTopicsRequest{Version: 7, Topics: []kmsg.CreateTopicsRequestTopic{topic}})
	w.code(created.(*kmsg.CreateTopicsResponse).Topics[0].ErrorCode, nil)

	var entries []kmsg.ProduceRequestTopicPartition
	add := func(gap int64, records []byte) {
		p := kmsg.ProduceRequestTopicPartition{Records: records}
		p.UnknownTags.Set(importwire.Tag, importwire.Entry{Offset: end, TimeMs: 1000, Gap: uint32(gap)}.Append(nil))
		entries, end = append(entries, p), end+max(gap, 1)
	}
	for i, gap := range gaps {
		if i > 0 {
			offsets = append(offsets, end)
			add(0, oneRecordBatch(strconv.FormatInt(end, 10)))
		}
		for ; gap > 0; gap -= importwire.MaxGap {
			add(min(gap, importwire.MaxGap), nil)
		}
	}
	for some := range slices.Chunk(entries, importwire.MaxEntries) {
		req := &kmsg.ProduceRequest{Version: 9, Acks: -1, Topics: []kmsg.ProduceRequestTopic{
			{Topic: shareTopic, Partitions: some},
		}}
		for _, p := range w.do(req).(*kmsg.ProduceResponse).Topics[0].Partitions {
			w.code(p.ErrorCode, nil)
		}
	}
	return offsets, end
}

// wantImported requires that a Kafka consumer gets the messages, and then reaches the end.
func wantImported(ctx context.Context, t *testing.T, addr string, want []int64, end int64) {
	t.Helper()
	c := newClient(t, addr, kgo.ConsumeTopics(shareTopic), kgo.KeepControlRecords())
	defer c.Close()
	var got []int64
	for position := int64(0); position < end; {
		fetches := c.PollFetches(ctx)
		check(t, fetches.Err())
		fetches.EachRecord(func(r *kgo.Record) {
			if position = r.Offset + 1; !r.Attrs.IsControl() {
				got = append(got, offsetIn(t, r))
			}
		})
	}
	if !slices.Equal(got, want) {
		t.Fatalf("a consumer got the offsets %v, want %v", got, want)
	}
}

func offsetIn(t *testing.T, r *kgo.Record) int64 {
	if string(r.Value) != strconv.FormatInt(r.Offset, 10) {
		t.Errorf("got %q at offset %d", r.Value, r.Offset)
	}
	return r.Offset
}

// wantPrinted requires that "mortarmq sub" prints the messages and ends.
func wantPrinted(ctx context.Context, t *testing.T, d *harness.Daemon, want []int64, flags ...string) {
	t.Helper()
	out := runCLI(ctx, t, d, append([]string{"sub", shareTopic, "--exit-empty"}, flags...)...)
	if got := fmt.Sprint(strings.Fields(out)); got != fmt.Sprint(want) {
		t.Fatalf("sub %v prints %s, want %v", flags, got, want)
	}
}

func TestGaps_SurviveACrashAndABackup(t *testing.T) {
	t.Parallel()
	b := startBroker(t, nil)
	offsets, end := b.dial(t).importGaps()
	b.Restart()
	wantImported(b.ctx, t, b.addr, offsets, end)
	b.move()
	wantImported(b.ctx, t, b.addr, offsets, end)

	w := b.dial(t)
	_, code := w.deleteRecords(shareTopic, 0, offsets[3]+5e11)
	w.code(code, nil)
	b.move()
	wantImported(b.ctx, t, b.addr, offsets[4:], end)
	wantPrinted(b.ctx, t, b.Broker(), offsets[4:], "--last", "3")
	const state = "import\tcopying\nimport_cluster_id\told\nimport_topic_id\tAAAAAAAAAAAAAAAAAAAAAQ\n"
	if out := b.cli("topics", "describe", shareTopic); !strings.Contains(out, state) {
		t.Errorf("topics describe prints:\n%s", out)
	}
	b.Stop(0)
	harness.Run(t, site.Program(t, "mortarmq"), "dump", "--check", b.Nodes[0].DataDir)
}

func TestGaps_GroupsPassThemAndEndWithoutLag(t *testing.T) {
	t.Parallel()
	b := startBroker(t, nil)
	w := b.dial(t)
	offsets, _ := w.importGaps()
	wantPrinted(b.ctx, t, b.Broker(), offsets, "--group", "native")
	wantShared(t, w, b.addr, offsets)
	b.awaitShareLag()
}

// The topic has 80 billion offsets, so no reader that does any work for each of them can finish.
func TestGaps_ReadersFinishThousandsOfLongOnes(t *testing.T) {
	t.Parallel()
	b := startBroker(t, nil)
	w := b.dial(t)
	offsets, end := w.importBetween(slices.Repeat([]int64{importwire.MaxGap}, 5000))
	wantImported(b.ctx, t, b.addr, offsets, end)
	wantPrinted(b.ctx, t, b.Broker(), offsets, "--last", "5000")
	wantPrinted(b.ctx, t, b.Broker(), offsets, "--group", "native")
	wantShared(t, w, b.addr, offsets)
	b.awaitShareLag()
	b.Restart()
	wantPrinted(b.ctx, t, b.Broker(), nil, "--group", "native")
}

// wantShared requires that a share group gets as many messages as there are offsets.
func wantShared(t *testing.T, w *wire, addr string, offsets []int64) {
	t.Helper()
	w.configureGroup("share.auto.offset.reset", "earliest", nil)
	var mu sync.Mutex
	got := map[int64]bool{}
	shareWork(t, addr, func(r *kgo.Record) {
		mu.Lock()
		defer mu.Unlock()
		got[offsetIn(t, r)] = true
	})
	await.Equal(t, "the share group's messages", len(offsets), func() int {
		mu.Lock()
		defer mu.Unlock()
		return len(got)
	})
}

func TestGaps_ReachAReplacedNodeAndARepairedOne(t *testing.T) {
	t.Parallel()
	ctx, cluster := longContext(t), startCluster(t)
	leader := cluster.Leader()
	offsets, end := dial(ctx, t, cluster.Nodes[leader].KafkaAddr).importGaps()
	wantPrinted(ctx, t, cluster.Node(leader), offsets, "--read-from", "follower")

	leadWith := func(id int) {
		cluster.Restart(id)
		await.Until(t, "the node takes over", func() error {
			d := cluster.Node(cluster.Leader())
			_, stderr, code := site.Run(t, "", site.Program(t, "mortarmq"), "leader", "transfer", strconv.Itoa(id),
				"--server", d.ClientAddr, "--admin", d.AdminAddr)
			if code != 0 {
				return fmt.Errorf("exit status %d: %s", code, stderr)
			}
			return nil
		})
		cluster.Leader(id)
		wantImported(ctx, t, cluster.KafkaAddrs(), offsets, end)
	}
	for id := range harness.ClusterSize { // so that a catch-up comes from segments, not from rounds in memory
		cluster.Stop(id)
	}
	cluster.Start()
	replaced := (cluster.Leader() + 1) % harness.ClusterSize
	cluster.Stop(replaced)
	check(t, os.RemoveAll(cluster.Nodes[replaced].DataDir))
	leadWith(replaced)

	damaged := (replaced + 1) % harness.ClusterSize
	cluster.Stop(damaged)
	var segments []string
	check(t, filepath.WalkDir(cluster.Nodes[damaged].DataDir, func(path string, _ os.DirEntry, err error) error {
		if filepath.Ext(path) == ".mqs" {
			segments = append(segments, path)
		}
		return err
	}))
	if len(segments) != 1 {
		t.Fatalf("the node has the segments %v, want one", segments)
	}
	check(t, os.Truncate(segments[0], 1<<20)) // inside the longest gap
	leadWith(damaged)
}

// oneRecordBatch encodes a record batch with one value.
func oneRecordBatch(value string) []byte {
	r := kmsg.Record{Value: []byte(value)}
	r.Length = int32(len(r.AppendTo(nil)) - 1)
	b := kmsg.RecordBatch{Magic: 2, FirstTimestamp: 1000, ProducerID: -1, NumRecords: 1, Records: r.AppendTo(nil)}
	const lengthEnd, crcEnd = 12, 21
	b.Length = int32(len(b.AppendTo(nil)) - lengthEnd)
	b.CRC = int32(crc32.Checksum(b.AppendTo(nil)[crcEnd:], crc32.MakeTable(crc32.Castagnoli)))
	return b.AppendTo(nil)
}

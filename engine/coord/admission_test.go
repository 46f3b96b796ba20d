package coord

import (
	"fmt"
	"log/slog"
	"runtime"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/headroom"
	"github.com/mortarmq/mortarmq/protocol"
)

// withSpaceFor gives a coordinator the memory for one topic, and so many groups of 100 partitions.
func withSpaceFor(groups int, log *strings.Builder) func(*Options) {
	held, reserve := groupMemory(metadata.Counts{Groups: groups, GroupPartitions: 100 * groups, Cursors: 100 * groups})
	return func(o *Options) {
		free := headroom.Measurement{FreeBytes: topicBytes + held + reserve}
		o.Headroom = headroom.NewGate(free, func() {}, slog.New(slog.NewTextHandler(log, nil)))
	}
}

func TestAdmission_RefusesEveryCreationUntilADeletion(t *testing.T) {
	b := newBench(t, withSpaceFor(3, new(strings.Builder)))
	b.c.LevelPersisted(uint16(feature.Newest))
	c := b.client()
	b.want("topic", b.do(c, declare("t", 100, 0)), "OK")
	var requests []uint64
	for i := range 4 { // none has committed when the last is checked
		requests = append(requests, b.send(c, declareGroup("t", fmt.Sprint("g", i), "", 0)))
	}
	b.commit()
	b.want("third group", c.answers[requests[2]], "OK")
	b.want("fourth group", c.answers[requests[3]], `ERR 0x0025 not enough memory for group "g3": delete unused`)
	b.want("SUB", b.do(c, sub("new", 1)), "ERR 0x0025 not enough memory")
	b.want("topic", b.do(c, declare("u", 1, 0)), `ERR 0x4002 not enough memory for topic "u"`)
	b.want("growth", b.do(c, declare("t", 101, protocol.DeclareFlagGrow)), "ERR 0x4002 not enough memory for 1 more")
	b.want("existing topic", b.do(c, declare("t", 100, 0)), "OK")
	b.want("existing group", b.do(c, sub("g0", 1)), "OK")

	b.want("deletion", b.do(c, declareGroup("t", "g1", "", protocol.DeclareFlagDelete)), "OK")
	join := broadcastSub("all", protocol.StartEarliest, 0)
	b.want("first member", b.do(b.client(), join), "OK")
	b.want("second member", b.do(b.client(), join), "ERR 0x0025 not enough memory for another member")

	b.want("deletion", b.do(c, declare("t", 0, protocol.DeclareFlagDelete)), "OK")
	b.want("topic", b.do(c, declare("u", 300, 0)), "OK")
	b.want("group", b.do(c, declareGroup("u", "g", "", 0)), "OK")
}

func TestAdmission_StoredGroupsAreLoadedWithAWarning(t *testing.T) {
	const warning = "memory.state_too_large"
	var log strings.Builder
	b := newBench(t, withSpaceFor(3, &log))
	b.deliver()
	b.do(b.client(), declare("t", 100, 0))
	for i := range 3 {
		b.want("group", b.do(b.client(), declareGroup("t", fmt.Sprint("g", i), "", 0)), "OK")
	}
	checkpoint, position, _ := b.c.pauser.ensurePaused().SnapshotCursors(0)
	b.start(withSpaceFor(3, &log))
	if log.Len() > 0 {
		t.Fatalf("groups that fit have logged: %s", &log)
	}
	b.start(withSpaceFor(1, &log))
	b.want("stored group", b.do(b.client(), sub("g2", 1)), "OK")
	if strings.Count(log.String(), warning) != 1 {
		t.Fatalf("want one warning, got: %s", &log)
	}

	log.Reset()
	empty := newBench(t, withSpaceFor(1, &log))
	if err := empty.c.RestoreLedger(0, position, checkpoint); err != nil || !strings.Contains(log.String(), warning) {
		t.Fatalf("a checkpoint that precedes the metadata returned %v, and logged: %s", err, &log)
	}
}

func liveHeapBytes() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // empties the pools
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

func TestAdmission_AnIdleGroupCostsWhatIsEstimated(t *testing.T) {
	const groups, partitions, maxBytes = 40, 1000, 1000
	b := newBench(t)
	b.deliver()
	c := b.client()
	b.do(c, declare("t", partitions, 0))
	b.do(c, declareGroup("t", "first", "", 0))
	before := liveHeapBytes()
	costAfter := func(flags uint16) int64 {
		for i := range groups {
			b.want("group", b.do(c, declareGroup("t", fmt.Sprint("g", i), "", flags)), "OK")
		}
		b.c.statsBuilder.build(Everything)
		b.ledger = nil
		return (liveHeapBytes() - before) / (groups * partitions)
	}
	created, deleted := costAfter(0), costAfter(protocol.DeclareFlagDelete)
	t.Logf("a group costs %d bytes per partition, and %d after its deletion", created, deleted)
	if created < idleCursorBytes || created > maxBytes || deleted > maxBytes/8 {
		t.Errorf("want %d to %d bytes, and then at most %d", idleCursorBytes, maxBytes, maxBytes/8)
	}
	runtime.KeepAlive(b)
}

package engine

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

const compactEagerly = `{"compact":true,"compact_max_lag_ms":1}`

// keyedTopic is a topic of one partition whose values begin with its name.
type keyedTopic struct {
	*peer
	name string
	id   uint16
}

func openKeyed(t testing.TB, e *Engine, name string) keyedTopic {
	p := newPeer(t, e)
	return keyedTopic{p, name, p.declare(name, 1).TopicID}
}

func (k keyedTopic) set(settings string) keyedTopic {
	await.Until(k.t, "the settings are accepted", func() error {
		_, err := k.c.answer(k.t, k.post(settingsFrame(k.name, settings)))
		return err
	})
	return k
}

func namedValue(topic string, key int) []byte {
	return fmt.Appendf(nil, "value of %s%01000d", topic, key)
}

func (k keyedTopic) fill(messages, keys int) keyedTopic {
	var last uint64
	for i := range messages {
		last = k.send(protocol.Pub{TopicID: k.id, Key: fmt.Append(nil, i%keys), Value: namedValue(k.name, i%keys)})
	}
	flush(k.in)
	if _, err := k.result(last); err != nil {
		k.t.Fatal(err)
	}
	return k
}

func (k keyedTopic) awaitSurvivors(n int) {
	k.t.Helper()
	await.Until(k.t, k.name+" is compacted", func() error {
		if s := compactionNumbers(k.t, k.in.engine, k.name); s.Survivors != uint64(n) || s.UncompactedBytes > 0 {
			return fmt.Errorf("%+v", s)
		}
		return nil
	})
}

func compactionNumbers(t testing.TB, e *Engine, topic string) (none coord.CompactionStats) {
	if e == nil {
		return none
	}
	s, err := e.Stats(t.Context(), coord.Query{Topics: true, Topic: topic})
	if err != nil || len(s.Coord.Topics) == 0 || s.Coord.Topics[0].Compaction == nil {
		return none
	}
	return *s.Coord.Topics[0].Compaction
}

type readSignal chan struct{}

func (s readSignal) ReadDone(*Read) { close(s) }

// readKeyed returns an error unless a topic consists of the values of so many keys, in order.
func readKeyed(e *Engine, name string, keys int) error {
	topic, _ := e.coord.Registry().ByName(name)
	in, n := e.NewIngress(), 0
	for from, last := uint64(1), uint64(1); from <= last; {
		done := make(readSignal)
		r := &Read{Topic: topic, From: from, MaxBytes: 1 << 20, Sink: done}
		in.Read(r)
		flush(in)
		if <-done; r.Code != 0 {
			return r.Code
		}
		var m batch.Scanner
		m.Reset(bytes.Clone(r.Records))
		for r.Release(); m.Next(); n++ {
			if !bytes.Equal(m.Value, namedValue(name, n)) {
				return fmt.Errorf("sequence %d has the value %.20q", m.Sequence, m.Value)
			}
		}
		from, last = r.Result.Next, r.Result.Last
	}
	if n != keys {
		return fmt.Errorf("%d messages, want %d", n, keys)
	}
	return nil
}

// hiddenDir returns a pattern for the directories of a hidden topic's partitions in shard 0.
func hiddenDir(e *Engine, name string) string {
	topic, _ := e.coord.Registry().ByName(name)
	return filepath.Join(e.opts.DataDir, "topics", fmt.Sprint(topic.ID), "*")
}

// editSegments applies edit to every segment in dir that has a value, and reports whether there was one. A nil result
// removes the file.
func editSegments(t *testing.T, dir string, value []byte, edit func(file, value []byte) []byte) (found bool) {
	t.Helper()
	paths, _ := filepath.Glob(filepath.Join(dir, "*.mqs"))
	for _, path := range paths {
		b, err := os.ReadFile(path)
		if err == nil && bytes.Contains(b, value) {
			if found, b = true, edit(b, value); b == nil {
				err = os.Remove(path)
			} else {
				err = os.WriteFile(path, b, 0o600)
			}
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return found
}

func flipValue(file, value []byte) []byte {
	return bytes.ReplaceAll(file, value, append([]byte{^value[0]}, value[1:]...))
}

func cutAtValue(file, value []byte) []byte { return file[:bytes.Index(file, value)] }

func awaitQuarantineEnd(t *testing.T, e *Engine, dir string) {
	t.Helper()
	await.Until(t, "the quarantine ends", func() error {
		shard.Hooks(e.shards[0]).RequestSweep()
		reports, _ := filepath.Glob(filepath.Join(dir, "quarantine-*"))
		if _, state := e.Healthy(); state != "serving" || len(reports) > 0 {
			return fmt.Errorf("%s; reports: %v", state, reports)
		}
		return e.checkNoQuarantine()
	})
}

func TestEngine_ADamagedParcelAffectsOnlyItsTopic(t *testing.T) {
	t.Parallel()
	const keys = 5
	for name, c := range map[string]struct {
		// topics are compacted in this order, into one block of one segment. Only a is damaged.
		topics  string
		edit    func(file, value []byte) []byte
		noIndex bool
	}{
		"a byte": {topics: "bac", edit: flipValue},
		"the headers, without an index": {topics: "bac", noIndex: true, edit: func(file, value []byte) []byte {
			at := bytes.LastIndex(file, value)
			clear(file[at-1-2*wal.RecordSize(0, 0) : at])
			return file
		}},
		"a truncated file": {topics: "bca", edit: cutAtValue},
		"a missing file":   {topics: "a", edit: func(_, _ []byte) []byte { return nil }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := testOptions(t.TempDir())
			o.Shards, o.RetentionEvery = 1, 30*time.Millisecond
			e := mustOpen(t, o)
			defer func() { mustClose(t, e) }()
			var intact []string
			add := func(name string) {
				openKeyed(t, e, name).fill(2*keys, keys).set(compactEagerly).awaitSurvivors(keys)
				if name != "a" {
					intact = append(intact, name)
				}
			}
			readIntact := func() {
				t.Helper()
				for _, name := range intact {
					if err := readKeyed(e, name, keys); err != nil {
						t.Fatalf("topic %s: %v", name, err)
					}
				}
			}
			for _, name := range c.topics {
				add(string(name))
			}
			dir := hiddenDir(e, port.CompactedTopic)
			mustClose(t, e)
			if !editSegments(t, dir, namedValue("a", 0), c.edit) {
				t.Fatal("no segment has the parcel")
			}
			if indexes, _ := filepath.Glob(filepath.Join(dir, "*.mqi")); c.noIndex {
				remove(t, indexes[0])
			}

			for _, next := range []string{"d", "e"} {
				e = mustOpen(t, o)
				readIntact()
				await.True(t, "the topic is named before anyone reads it", func() bool {
					s := e.CompactionStalls()
					return len(s) == 1 && s[0].Topic == "a" && strings.Contains(s[0].Reason, "damaged")
				})
				if err := readKeyed(e, "a", keys); code(err) != protocol.CodeInternal {
					t.Fatalf("the damaged topic: %v", err)
				}
				add(next)
				mustClose(t, e)
			}

			e = mustOpen(t, o)
			newPeer(t, e).remove("a")
			awaitQuarantineEnd(t, e, dir)
			add("f")
			mustClose(t, e)
			e = mustOpen(t, o)
			readIntact()
			if e.checkNoQuarantine() != nil {
				t.Errorf("after a restart: %v", e.checkNoQuarantine())
			}
		})
	}
}

func TestEngine_ADamagedTimerParcelAffectsOnlyItsTopic(t *testing.T) {
	t.Parallel()
	o := testOptions(t.TempDir())
	o.Shards, o.SegmentMaxBytes, o.RetentionEvery = 1, 256<<10, 20*time.Millisecond
	e := mustOpen(t, o)
	defer func() { mustClose(t, e) }()
	for _, name := range []string{"a", "b"} {
		storeDelayed(t, e, name)
	}
	dir := hiddenDir(e, port.TimerTopic)
	mustClose(t, e)
	if !editSegments(t, dir, []byte("delayed for a"), flipValue) {
		t.Fatal("no segment has the parcel")
	}
	setTrueTime(t, &o, 31*24*time.Hour)
	e = mustOpen(t, o)
	receive := func(group string) {
		b := openKeyed(t, e, "b")
		for r := b.subscribe(group, b.id); string(r.next().Value) != "delayed for b"; {
		}
	}
	receive("before")
	await.True(t, "the damage is reported", func() bool { return e.checkNoQuarantine() != nil })
	newPeer(t, e).remove("a")
	awaitQuarantineEnd(t, e, dir)
	receive("after")
}

func TestEngine_CompactsOnAFullDisk(t *testing.T) {
	t.Parallel()
	const keys, messages = 10, 2000
	f, o := &faults{}, testOptions(t.TempDir())
	o.Shards, o.OpenDevice, o.RetentionEvery = 1, f.open(t), 30*time.Millisecond
	e := mustOpen(t, o)
	defer mustClose(t, e)
	k := openKeyed(t, e, "t").set(compactEagerly)
	r := newPeer(t, e).subscribe("forgotten", k.id)
	k.fill(messages, keys)
	var m protocol.Msg
	for range messages {
		m = r.next()
	}

	f.free.Store(1)
	await.True(t, "the disk is full", func() bool {
		shard.Hooks(e.shards[0]).RequestSweep()
		return e.shards.MinFreeDiskBytes() < -defaultSpaceReserveBytes/2
	})
	ack := protocol.Ack{
		SubscriptionID: m.SubscriptionID, TopicID: k.id, Sequence: m.Sequence, DeliveryID: m.DeliveryID,
		OwnershipEpoch: m.OwnershipEpoch, Flags: protocol.AckFlagCumulative,
	}
	if _, err := r.c.answer(t, r.post(ack.AppendFrame(nil))); err != nil {
		t.Fatal(err)
	}
	await.True(t, "a pass that does not fit is refused", func() bool {
		s := compactionNumbers(t, e, "t")
		return s.Survivors == 0 && strings.Contains(s.Stall.Reason, "nearly full")
	})

	f.free.Store(19 << 20)
	k.awaitSurvivors(keys)
	await.True(t, "the space is freed", func() bool {
		shard.Hooks(e.shards[0]).RequestSweep()
		return stored(t, o) < 100<<10
	})
	if err := readKeyed(e, "t", keys); err != nil {
		t.Error(err)
	}
	if _, err := k.publishN(k.id, 0, 1); code(err) != protocol.CodeStorageHighWatermark {
		t.Errorf("a publish into the reserve: %v", err)
	}
}

func TestNode_CompactsOnFullDisksAndRepairsADamagedParcel(t *testing.T) {
	t.Parallel()
	const keys = 5
	f := map[replica.NodeID]*faults{1: {}, 2: {}, 3: {}}
	c := newTrio(t, func(o *NodeOptions) {
		o.Engine.Shards, o.Engine.OpenDevice, o.Engine.RetentionEvery = 1, f[o.Self].open(t), 30*time.Millisecond
	})
	for _, n := range c.nodes {
		for id := range c.nodes {
			n.Speaks(id, peerwire.MaxVersion)
		}
	}
	topic := c.declare("a", 1).TopicID
	for i := range 4 * keys {
		m := numbered(topic, i+1, 0)
		m.Key, m.Value = fmt.Append(nil, i%keys), namedValue("a", i%keys)
		c.commit(m)
	}
	for id := range c.nodes {
		f[id].free.Store(defaultSpaceReserveBytes - 1)
	}
	c.eventually("all disks are full", func() bool {
		for _, n := range c.nodes {
			if e := n.Engine(); e != nil {
				shard.Hooks(e.shards[0]).RequestSweep() // an idle store with ample space does not look it up again
			}
		}
		st := c.nodes[c.leader()].Status()
		return len(st.FullDisks.List()) == len(c.nodes)
	})
	var hurt replica.NodeID
	var e *Engine
	c.eventually("the topic is compacted", func() bool {
		hurt = c.leader()
		e = c.nodes[hurt].Engine()
		s := compactionNumbers(t, e, "a")
		if !s.Active {
			_, _ = newNodePeer(t, c.nodes[hurt]).ask(protocol.OpDeclare, settingsFrame("a", compactEagerly))
		}
		return s.Survivors == keys
	})
	for id := range c.nodes {
		f[id].free.Store(0)
	}

	dir := hiddenDir(e, port.CompactedTopic)
	c.stop(hurt)
	if !editSegments(t, dir, namedValue("a", 0), cutAtValue) {
		t.Fatal("no segment has the parcel")
	}
	c.leader(hurt)
	c.start(hurt)
	c.eventually("the parcel is repaired", func() bool {
		files, _ := filepath.Glob(filepath.Join(dir, "*.mqs"))
		repaired := slices.ContainsFunc(files, func(path string) bool {
			b, _ := os.ReadFile(path) // it may be replaced just now
			return bytes.Contains(b, namedValue("a", 0))
		})
		e := c.nodes[hurt].Engine()
		return repaired && e != nil && e.checkNoQuarantine() == nil && c.nodes[hurt].Status().Standing == replica.Voter
	})
}

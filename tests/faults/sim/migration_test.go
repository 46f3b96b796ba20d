package sim

import (
	"archive/zip"
	"fmt"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

// These tests open data of release 0.1.0, which testdata/level1.sh describes.
const oldTopic, oldMessages, oldAcknowledged = 2, 100, 30

// oldData is the data of a standalone broker, or of three nodes.
type oldData struct {
	disks []*simdisk.Disk
	// dir is a standalone broker's directory. It is a real one, and has the file with the content layout.
	dir    string
	layout []byte
	// dead is the node that does not start, or 0.
	dead replica.NodeID
}

func readOldData(t *testing.T, standalone bool) oldData {
	archive, err := zip.OpenReader("testdata/level1.zip")
	if err != nil {
		t.Fatal(err)
	}
	defer archive.Close()
	if !standalone {
		var d oldData
		for _, name := range []string{"node1", "node2", "node3"} {
			d.disks = append(d.disks, copyToDisk(t, archive, name, "/data"))
		}
		return d
	}
	d := oldData{dir: t.TempDir()}
	d.disks = append(d.disks, copyToDisk(t, archive, "standalone", d.dir))
	d.layout = d.disks[0].ReadFile(d.layoutPath())
	return d
}

func (d oldData) layoutPath() string { return filepath.Join(d.dir, engine.LayoutFile) }

// copyToDisk returns a disk that durably holds a directory of the archive under the path to.
func copyToDisk(t *testing.T, archive fs.FS, from, to string) *simdisk.Disk {
	disk := simdisk.New(simdisk.Options{ShrinkAlignment: ring.BlockSize})
	run := func(op ring.Op) int {
		op.Done = func(*ring.Op) {}
		disk.Submit(&op)
		if err := disk.WaitOne(); err != nil || op.Err != nil {
			t.Fatalf("%v %s: %v, %v", op.Kind, op.Path, err, op.Err)
		}
		return op.FD
	}
	for i := 1; i < len(to); i++ {
		if to[i] == '/' {
			run(ring.Op{Kind: ring.Mkdir, Path: to[:i]})
		}
	}
	err := fs.WalkDir(archive, from, func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		target := path.Join(to, strings.TrimPrefix(name, from))
		if entry.IsDir() {
			run(ring.Op{Kind: ring.Mkdir, Path: target})
			return nil
		}
		run(ring.Op{Kind: ring.Close, FD: run(ring.Op{Kind: ring.Open, Path: target, Flags: ring.Create})})
		content, err := fs.ReadFile(archive, name)
		disk.WriteFile(target, content)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return disk.Crash(func(int, simdisk.Item) simdisk.Fate { return simdisk.Keep })
}

// migration is a world whose hosts have copies of old data.
type migration struct {
	*scenario
	data oldData
	// client talks to the broker that serves.
	client *standaloneLoad
}

// run calls f with hosts that have not started yet.
func (d oldData) run(t *testing.T, what string, seed uint64, f func(*migration)) {
	t.Helper()
	trunk := &world{seed: seed, seen: map[string]int{}}
	trunk.beside(what, func(w *world) {
		m := &migration{scenario: &scenario{w: w, r: newRecord(w)}, data: d}
		for i, disk := range d.disks {
			h := newHost(w, replica.NodeID(i+1), nil)
			h.disk = disk.Clone()
			h.disk.SetTiming(simdisk.Options{Now: w.trueTime, Latency: h.latency})
			m.guard(h)
			w.hosts = append(w.hosts, h)
		}
		w.net = newNetwork(w)
		f(m)
	})
	if trunk.failed != "" {
		t.Fatal(trunk.report())
	}
}

// start starts the brokers, and returns once one of them serves at feature.Oldest.
func (m *migration) start() {
	w, serving := m.w, m.w.hosts[0]
	if m.data.dir == "" {
		for _, h := range w.hosts {
			if h.id != m.data.dead {
				h.start()
			}
		}
		w.run(w.now+30*time.Second, func() bool {
			m.checkLevelBarrier()
			serving = m.serving()
			return serving != nil
		})
	} else {
		m.startStandalone(serving)
	}
	if serving == nil || serving.process() == nil {
		w.fail("no broker serves")
		return
	}
	if level := serving.process().Handshake().FeatureLevel; level != uint16(feature.Oldest) {
		w.fail("the broker serves at feature level %d", level)
	}
	m.client = &standaloneLoad{w: w, h: serving, freshTopic: oldTopic}
}

func (m *migration) startStandalone(h *host) {
	o := h.engineOptions(m.data.dir)
	o.Logger = slog.New(slog.DiscardHandler)
	h.disk.OnStep(h.onDiskOp)
	err := os.WriteFile(m.data.layoutPath(), m.data.layout, 0o600)
	if err == nil {
		h.standalone, err = engine.Open(o)
	}
	if err != nil {
		m.w.fail("the broker cannot start: %v", err)
		return
	}
	h.wake()
	m.w.run(m.w.now+time.Second, func() bool { return h.standalone.View().Writable })
}

// checkWhole checks the old messages and the old group's position.
func (m *migration) checkWhole() {
	w := m.w
	if w.failed != "" {
		return
	}
	messages := m.client.fetchFresh()
	if len(messages) != oldMessages {
		w.fail("the topic has %d messages", len(messages))
	}
	next := uint64(oldAcknowledged + 1)
	g := newGroup(w, "billing", oldTopic, false)
	g.check = func(msg *protocol.Msg) {
		if msg.Sequence <= oldAcknowledged || msg.Sequence > next || string(msg.Value) != fmt.Sprint(msg.Sequence) {
			w.fail("the group got message %d with the value %q, want %d", msg.Sequence, msg.Value, next)
		}
		next = max(next, msg.Sequence+1)
	}
	g.join(m.r)
	w.run(w.now+30*time.Second, func() bool { return next > oldMessages })
	if next <= oldMessages {
		w.fail("the group did not get message %d", next)
	}
	g.stop()
}

// declare sends a DECLARE that must succeed.
func (m *migration) declare(d protocol.Declare) {
	if m.w.failed == "" {
		m.client.call("DECLARE", func(c *session, done func(error)) {
			c.ask(protocol.OpDeclare, d.AppendFrame(nil), func(_ []byte, err error) { done(err) })
		})
	}
}

// powerCuts runs the migration, and returns what power cuts before each of its writes, and after the last, would leave.
func (m *migration) powerCuts() (cuts []oldData) {
	rng := rand.New(rand.NewPCG(m.w.seed, 4))
	cutPower := func() {
		for _, fates := range []func(int, simdisk.Item) simdisk.Fate{nil, simdisk.RandomFates(rng)} {
			cut := oldData{dir: m.data.dir, dead: m.data.dead}
			if cut.dir != "" {
				cut.layout, _ = os.ReadFile(cut.layoutPath()) // without it, the next start fails
			}
			for _, h := range m.w.hosts {
				cut.disks = append(cut.disks, h.disk.Crash(fates))
			}
			cuts = append(cuts, cut)
		}
	}
	for _, h := range m.w.hosts {
		h.onDiskOp = func(op *ring.Op) {
			switch op.Kind {
			case ring.Read, ring.ReadDir, ring.Stat, ring.Close:
			default:
				if op.Kind != ring.Open || op.Flags&ring.Create != 0 {
					cutPower()
				}
			}
		}
	}
	m.start()
	cutPower()
	return cuts
}

func forEachDeployment(t *testing.T, f func(*testing.T, oldData)) {
	for name, dead := range map[string]replica.NodeID{"standalone": 0, "three nodes": 0, "one node dead": 1} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := readOldData(t, name == "standalone")
			d.dead = dead
			f(t, d)
		})
	}
}

func TestMigration_SurvivesAPowerCutAtEveryWrite(t *testing.T) {
	forEachDeployment(t, func(t *testing.T, d oldData) {
		var cuts []oldData
		d.run(t, "without a power cut", 1, func(m *migration) { cuts = m.powerCuts() })
		t.Log(len(cuts), "power cuts")
		for i, cut := range cuts {
			cut.run(t, fmt.Sprint("after power cut ", i), uint64(i), func(m *migration) {
				m.start()
				m.checkWhole()
				// Metadata below level 3 refuses this change.
				m.declare(protocol.Declare{Topic: []byte("orders"), Partitions: 2, Flags: protocol.DeclareFlagGrow})
			})
		}
	})
}

func TestMigration_AFullDiskCanBeReadAndEmptied(t *testing.T) {
	forEachDeployment(t, func(t *testing.T, d oldData) {
		d.run(t, "on a full disk", 1, func(m *migration) {
			for _, h := range m.w.hosts {
				h.full(h.disk.Used())
			}
			m.start()
			m.checkWhole()
			m.declare(protocol.Declare{Topic: []byte("orders"), Flags: protocol.DeclareFlagDelete})
		})
	})
}

func TestMigration_NeedsAMajorityButFinalizingNeedsAllNodes(t *testing.T) {
	d := readOldData(t, false)
	for d.dead = 1; d.dead <= 3; d.dead++ {
		d.run(t, fmt.Sprint("without node ", d.dead), uint64(d.dead), func(m *migration) {
			w, dead := m.w, m.w.hosts[d.dead-1]
			m.start()
			m.checkWhole()
			finalized := false
			finalize := protocol.Declare{Flags: protocol.DeclareFlagFinalize}
			m.insist(finalize.AppendFrame(nil), func([]byte) { finalized = true })
			w.run(w.now+5*time.Second, nil)
			if level := m.serving().persistedLevel(); finalized || level != uint16(feature.Oldest) {
				w.fail("with a dead node, finalized is %t and the leader has persisted level %d", finalized, level)
			}
			dead.start()
			w.run(w.now+10*time.Second, func() bool { return finalized })
			if level := dead.persistedLevel(); !finalized || level != uint16(feature.Newest) {
				w.fail("with all nodes, finalized is %t and the last has persisted level %d", finalized, level)
			}
		})
	}
}

package engine

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

// secondDevice is a directory on another file system than the tests' data, whose free space a test can set.
type secondDevice struct {
	faults
	dir string
}

func newSecondDevice(t *testing.T) *secondDevice {
	dir, err := os.MkdirTemp("/dev/shm", "mortarmq-test")
	mustSucceed(t, err)
	t.Cleanup(func() { removeAll(t, dir) })
	d := &secondDevice{dir: dir}
	d.freeIn = func(path string) bool { return strings.Contains(path, "shard-1") }
	d.setFull(false)
	return d
}

// attach puts the second of two shards on the device, and returns that shard's directory.
func (d *secondDevice) attach(t *testing.T, o *Options) string {
	o.Shards, o.OpenDevice = 2, d.open(t)
	link := filepath.Join(o.DataDir, "shard-1")
	mustSucceed(t, os.MkdirAll(o.DataDir, 0o750), os.Symlink(d.dir, link))
	return link
}

func (d *secondDevice) setFull(full bool) {
	if full {
		d.free.Store(1 << 20)
	} else {
		d.free.Store(1 << 30)
	}
}

// wantOnlySecondDeviceFull checks that a publish to topic 1, in shard 1, is refused with the given text, and that one to
// topic 2, in shard 0, is stored.
func wantOnlySecondDeviceFull(t *testing.T, e *Engine, text string) {
	t.Helper()
	p := newPeer(t, e)
	_, err := p.publishN(1, 0, 1)
	if code(err) != protocol.CodeStorageHighWatermark || !strings.Contains(err.Error(), text) {
		t.Errorf("a publish to the full device gives %v, want %q", err, text)
	}
	if _, err := newPeer(t, e).publishN(2, 0, 1); err != nil {
		t.Errorf("a publish to the other device: %v", err)
	}
}

func TestEngine_NamesTheFullDevice(t *testing.T) {
	t.Parallel()
	o, device := testOptions(t.TempDir()), newSecondDevice(t)
	dir := device.attach(t, &o)
	e := mustOpen(t, o)
	defer mustClose(t, e)
	newPeer(t, e).declare("a", 1)
	newPeer(t, e).declare("b", 1)
	if h := e.Health(); h != (Health{}) {
		t.Errorf("with free space, health is %+v", h)
	}
	device.setFull(true)
	await.True(t, "health names the device", func() bool { return e.Health().FullDevices == dir+" (shard 1)" })
	wantOnlySecondDeviceFull(t, e, dir)
	s, err := e.Stats(t.Context(), coord.Everything)
	mustSucceed(t, err)
	if d := s.Devices; len(d) != 2 || d[0].Full() || !d[1].Full() || d[1].Dir != dir {
		t.Errorf("the devices are %+v", d)
	}
	if topics := s.Coord.Topics; topics[0].Shards[0] != 1 || topics[1].Shards[0] != 0 {
		t.Errorf("the topics are %+v", topics)
	}
}

func TestNode_AFullDeviceStopsOnlyItsOwnShard(t *testing.T) {
	t.Parallel()
	devices := map[replica.NodeID]*secondDevice{1: newSecondDevice(t), 2: newSecondDevice(t), 3: newSecondDevice(t)}
	c := newTrio(t, func(o *NodeOptions) {
		o.Lease = steadyLease
		devices[o.Self].attach(t, &o.Engine)
	})
	c.declare("a", 1)
	c.declare("b", 1)
	leader := c.leader()
	e := c.nodes[leader].Engine()
	a, b := followers(leader)
	c.waitStanding(a, replica.Voter)
	c.waitStanding(b, replica.Voter)
	devices[a].setFull(true)
	devices[b].setFull(true)
	c.awaitFullDisks(leader, min(a, b), max(a, b))
	c.eventually("health names the shard", func() bool {
		return strings.HasSuffix(e.Health().Restriction, "for shard 1")
	})
	wantOnlySecondDeviceFull(t, e, "the directory shard-1 of these nodes")

	devices[leader].setFull(true)
	c.awaitAllDisksFull(leader)
	wantOnlySecondDeviceFull(t, e, e.shardDir(1))

	c.stop(leader)
	c.commit(protocol.Pub{TopicID: 2, Value: []byte("after a failover")})
	devices[a].setFull(false)
	devices[b].setFull(false)
	c.commit(protocol.Pub{TopicID: 1, Value: []byte("resumed")})
}

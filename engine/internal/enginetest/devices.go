package enginetest

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/protocol"
)

// SecondDevice is a directory on another file system than the tests' data, whose free space a test can set.
type SecondDevice struct {
	Faults
	dir string
}

func NewSecondDevice(t *testing.T) *SecondDevice {
	dir, err := os.MkdirTemp("/dev/shm", "mortarmq-test")
	MustSucceed(t, err)
	t.Cleanup(func() { RemoveAll(t, dir) })
	d := &SecondDevice{dir: dir}
	d.freeIn = func(path string) bool { return strings.Contains(path, "shard-1") }
	d.SetFull(false)
	return d
}

// Attach puts the second of two shards on the device, and returns that shard's directory.
func (d *SecondDevice) Attach(t *testing.T, o *engine.Options) string {
	o.Shards, o.OpenDevice = 2, d.DeviceOpener(t)
	link := filepath.Join(o.DataDir, "shard-1")
	MustSucceed(t, os.MkdirAll(o.DataDir, 0o750), os.Symlink(d.dir, link))
	return link
}

func (d *SecondDevice) SetFull(full bool) {
	if full {
		d.Free.Store(1 << 20)
	} else {
		d.Free.Store(1 << 30)
	}
}

// WantOnlySecondDeviceFull checks that a publish to topic 1, in shard 1, is refused with the given text, and that one to
// topic 2, in shard 0, is stored.
func WantOnlySecondDeviceFull(t *testing.T, e *engine.Engine, text string) {
	t.Helper()
	p := NewPeer(t, e)
	_, err := p.PublishN(1, 0, 1)
	if ErrorCode(err) != protocol.CodeStorageHighWatermark || !strings.Contains(err.Error(), text) {
		t.Errorf("a publish to the full device gives %v, want %q", err, text)
	}
	if _, err := NewPeer(t, e).PublishN(2, 0, 1); err != nil {
		t.Errorf("a publish to the other device: %v", err)
	}
}

package volume

import (
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

func TestCheck_AFileUnderTheMountPointDoesNotExcuseAMissingDevice(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir, mountPoint := t.TempDir(), filepath.Join(t.TempDir(), "shard-1")
	keep, probe := filepath.Join(mountPoint, ".keep"), filepath.Join(t.TempDir(), "probe")
	must(errors.Join(os.Mkdir(mountPoint, 0o750), os.WriteFile(keep, nil, 0o600)))
	await.True(t, "the file system's clock ticks", func() bool {
		return os.WriteFile(probe, []byte("x"), 0o600) == nil && OS{}.Older(keep, probe)
	})
	must(errors.Join(os.MkdirAll(dir+"/journal/0", 0o750), os.MkdirAll(dir+"/shard-1/journal/1", 0o750)))
	must(errors.Join(os.MkdirAll(dir+"/ledger/0", 0o750), os.MkdirAll(dir+"/shard-1/ledger/1", 0o750)))
	read := func() *Set {
		set, err := Read(OS{}, dir, 2)
		must(err)
		return set
	}
	must(read().Renew(rand.Uint64))

	must(errors.Join(os.RemoveAll(Dir(dir, 1)), os.Rename(mountPoint, Dir(dir, 1))))
	if err := read().Check(served); !errors.Is(err, ErrMismatch) {
		t.Errorf("without the device: %v", err)
	}
	must(os.WriteFile(filepath.Join(Dir(dir, 1), "lost"), nil, 0o600))
	must(read().Check(served))
}

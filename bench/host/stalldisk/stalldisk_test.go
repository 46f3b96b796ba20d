package stalldisk

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// mountWithFile returns a disk, and a function that writes to it durably.
func mountWithFile(t *testing.T) (*Disk, func() error) {
	t.Helper()
	if err := Supported(); err != nil {
		t.Skip(err)
	}
	d, err := Mount(t.TempDir(), 16)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := errors.Join(d.Close(), os.Remove(d.Dir())); err != nil {
			t.Error(err)
		}
	})
	return d, func() error {
		f, err := os.Create(filepath.Join(d.Dir(), "file"))
		if err != nil {
			return err
		}
		_, err = f.WriteString("data")
		return errors.Join(err, f.Sync(), f.Close())
	}
}

func TestStall_HoldsTheWritesOfOneDiskUntilItEnds(t *testing.T) {
	stalled, write := mountWithFile(t)
	_, writeElsewhere := mountWithFile(t)
	for range 2 {
		written := make(chan error, 1)
		err := stalled.Stall(func() error {
			go func() { written <- write() }()
			err := await.Poll(t.Context(), "a write waits", func() error {
				if n, err := stalled.PendingWrites(); n == 0 && len(written) == 0 {
					return errors.Join(errors.New("none is pending"), err)
				}
				return nil
			})
			err = errors.Join(err, writeElsewhere())
			time.Sleep(100 * time.Millisecond)
			if len(written) > 0 {
				t.Error("a flush completed during the stall")
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		if err := <-written; err != nil {
			t.Fatal(err)
		}
	}
}

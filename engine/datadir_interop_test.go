//go:build interop

package engine_test

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/protocol"
)

func runTool(t *testing.T, name string, args ...string) {
	t.Helper()
	if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
		t.Fatalf("%s %v: %v\n%s", name, args, err, out)
	}
}

// mountImage mounts a new file system of 320 MiB, or skips the test where that is not permitted.
func mountImage(t *testing.T, kind string) string {
	t.Helper()
	testsize.Invasive(t)
	if _, err := exec.LookPath("mkfs." + kind); err != nil {
		t.Skip(err)
	}
	image, dir := filepath.Join(t.TempDir(), "image"), t.TempDir()
	runTool(t, "truncate", "-s", "320M", image)
	runTool(t, "mkfs."+kind, "-q", image)
	if out, err := exec.Command("mount", "-o", "loop", image, dir).CombinedOutput(); err != nil {
		t.Skipf("cannot mount a %s image: %v: %s", kind, err, out)
	}
	t.Cleanup(func() { runTool(t, "umount", "--lazy", dir) })
	return dir
}

// fillDisk takes all free space of the file system at dir, and returns a function that gives it back.
func fillDisk(t *testing.T, dir string) (free func()) {
	t.Helper()
	f, err := os.Create(filepath.Join(dir, "ballast"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for size, step := int64(0), int64(16<<20); step >= 4096; {
		switch err := unix.Fallocate(int(f.Fd()), 0, size, step); {
		case err == nil:
			size += step
		case errors.Is(err, unix.ENOSPC):
			step /= 2
		default:
			t.Fatal(err)
		}
	}
	return func() { runTool(t, "rm", f.Name()); runTool(t, "sync", "-f", dir) }
}

func TestInteropFullDiskOnCopyOnWriteFileSystems(t *testing.T) {
	for _, c := range []struct{ fs, history string }{{"btrfs", "new"}, {"btrfs", "restored"}, {"btrfs", "reflinked"}, {"xfs", "reflinked"}} {
		t.Run(c.fs+" "+c.history, func(t *testing.T) {
			const messages = 300
			mount := mountImage(t, c.fs)
			o := enginetest.SmallOptions(filepath.Join(mount, "data"))
			e := enginetest.MustOpen(t, o)
			topic := enginetest.NewPeer(t, e).Declare("t", 1).TopicID
			if _, err := enginetest.NewPeer(t, e).PublishN(topic, 0, messages); err != nil {
				t.Fatal(err)
			}
			if backup := filepath.Join(mount, "backup"); c.history != "new" {
				enginetest.MustClose(t, e)
				if c.history == "restored" { // the copy lacks the no-copy-on-write flag
					runTool(t, "cp", "-a", "--sparse=never", "--reflink=never", o.DataDir, backup)
					o.DataDir = backup
				} else {
					runTool(t, "mkdir", backup)
					if c.fs == "btrfs" { // it clones only between files with the same flag
						runTool(t, "chattr", "+C", backup)
					}
					runTool(t, "cp", "-a", "--reflink=auto", o.DataDir, backup)
				}
				e = enginetest.MustOpen(t, o)
			}
			defer enginetest.MustClose(t, e)

			free := fillDisk(t, mount)
			p := enginetest.NewPeer(t, e)
			r := enginetest.NewPeer(t, e).Subscribe("g", topic)
			for i := 1; i <= messages; i++ {
				m := r.Next()
				wantValue(t, &m, i)
				if err := r.Ack(&m); err != nil {
					t.Fatalf("ACK %d on a full disk: %v", i, err)
				}
			}
			await.True(t, "publishes are refused", func() bool {
				_, err := p.PublishN(topic, messages, 1)
				return err != nil && enginetest.ErrorCode(err) == protocol.CodeStorageHighWatermark
			})
			free()
			await.True(t, "publishing resumes", func() bool {
				_, err := p.PublishN(topic, messages, 1)
				return err == nil
			})
		})
	}
}

func TestInteropFullDiskWarnsAboutSharedExtents(t *testing.T) {
	mount := mountImage(t, "xfs")
	o := enginetest.SmallOptions(filepath.Join(mount, "data"))
	enginetest.MustClose(t, enginetest.MustOpen(t, o))
	runTool(t, "cp", "-a", "--reflink=always", o.DataDir, filepath.Join(mount, "backup"))
	start := func() string {
		var log strings.Builder
		o.DisableCopyOnWrite(slog.New(slog.NewTextHandler(&log, nil)))
		return log.String()
	}
	free := fillDisk(t, mount)
	if log := start(); !strings.Contains(log, fmt.Sprint(logevent.CopyOnWrite.Attr(), " ")) {
		t.Errorf("on a full disk: %q", log)
	}
	free()
	await.True(t, "the files are rewritten", func() bool {
		return strings.Contains(start(), string(logevent.CopyOnWriteRemoved))
	})
	await.True(t, "a later start has nothing to do", func() bool { return start() == "" })
	enginetest.MustClose(t, enginetest.MustOpen(t, o))
}

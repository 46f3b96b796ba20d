package ring

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/testkit/seccomptest"
)

// evictableFile returns a flushed file of the given size whose pages are cached. Writing it a page at a time keeps its
// folios small, so that they can be evicted one by one.
func evictableFile(t *testing.T, size int) (fd int) {
	f, err := os.Create(filepath.Join(t.TempDir(), "file"))
	failOn(t, err)
	t.Cleanup(func() { _ = f.Close() })
	var st unix.Statfs_t
	failOn(t, unix.Fstatfs(int(f.Fd()), &st))
	if st.Type == unix.TMPFS_MAGIC || st.Type == unix.OVERLAYFS_SUPER_MAGIC {
		t.Skip("tmpfs and overlayfs have no page cache of their own to evict; set TMPDIR to a directory on ext4 or XFS")
	}
	for left := size; left > 0; left -= os.Getpagesize() {
		_, err = f.Write(make([]byte, min(left, os.Getpagesize())))
		failOn(t, err)
	}
	failOn(t, f.Sync())
	return int(f.Fd())
}

func TestCached_SeesColdPagesWithoutCachestat(t *testing.T) {
	if !seccomptest.Forbid(t, unix.ENOSYS, unix.SYS_CACHESTAT) {
		return
	}
	page := int64(os.Getpagesize())
	fd := evictableFile(t, 64*int(page))
	withRing(t, Options{}, func(r *Ring) {
		must(t, r, &Op{Kind: Uncache, FD: fd, Off: 16 * page})
		for range 2 { // asking must not load anything
			for _, c := range []struct{ off, size, want int64 }{
				{0, 64 * page, 16 * page}, {16 * page, 48 * page, 0}, {100, 200, 200}, {0, 0, 0}, {1 << 30, page, 0},
			} {
				if got := must(t, r, &Op{Kind: Cached, FD: fd, Off: c.off, Size: c.size}).Size; got != c.want {
					t.Errorf("%d of %d bytes at %d are cached, want %d", got, c.size, c.off, c.want)
				}
			}
		}
	})
}

func TestUncache_KeepsAnUnfinishedLastPage(t *testing.T) {
	page := int64(os.Getpagesize())
	size := 4*page + 100
	fd := evictableFile(t, int(size))
	withRing(t, Options{}, func(r *Ring) {
		must(t, r, &Op{Kind: Uncache, FD: fd, Off: 4 * page, Size: 100})
		must(t, r, &Op{Kind: Uncache, FD: fd, Size: size})
		whole := must(t, r, &Op{Kind: Cached, FD: fd, Size: 4 * page}).Size
		last := must(t, r, &Op{Kind: Cached, FD: fd, Off: 4 * page, Size: 100}).Size
		if whole != 0 || last != 100 {
			t.Errorf("%d bytes of the whole pages and %d of the last are cached, want 0 and 100", whole, last)
		}
	})
}

func TestBuffered_WritesRunInOrderAndDoNotAllocate(t *testing.T) {
	eachBackend(t, Options{}, func(t *testing.T, r *Ring) {
		path := filepath.Join(t.TempDir(), "file")
		fd := must(t, r, &Op{Kind: Open, Path: path, Flags: Create}).FD
		defer unix.Close(fd)
		// Each write covers all but the first byte of the one before it.
		ops, want := make([]Op, 200), make([]byte, 200)
		for i := range ops {
			want[i] = byte(i)
			buf := bytes.Repeat([]byte{byte(i)}, len(ops)-i)
			ops[i] = Op{Kind: Write, FD: fd, Off: int64(i), Buf: buf, Buffered: true, Done: func(op *Op) {
				failOn(t, op.Err)
			}}
		}
		allocations := testing.AllocsPerRun(20, func() {
			for i := range ops {
				r.Submit(&ops[i])
			}
			for r.InFlight() > 0 {
				_, err := r.Wait(-1)
				failOn(t, err)
			}
		})
		if got, err := os.ReadFile(path); !bytes.Equal(got, want) || allocations > 0 {
			t.Errorf("the file has %v, %v, after %v allocations", got, err, allocations)
		}
	})
}

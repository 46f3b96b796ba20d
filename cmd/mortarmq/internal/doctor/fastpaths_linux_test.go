package doctor

import (
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/testkit/seccomptest"
)

func TestFastPaths_NamesEachThatIsMissing(t *testing.T) {
	if !seccomptest.Forbid(t, unix.ENOSYS, unix.SYS_CACHESTAT, unix.SYS_FALLOCATE, unix.SYS_LINKAT, unix.SYS_FSTATFS) {
		return
	}
	f := checkFastPaths(t.TempDir())
	for _, name := range []string{"cachestat", "fallocate", "hard links", "file leases"} {
		if f.Status != Warning || !strings.Contains(f.Detail, "no "+name+":") {
			t.Errorf("%+v: want a warning about %s", f, name)
		}
	}
	if !strings.Contains(f.Remedy, "6.5") || strings.Count(f.Remedy, localFileSystemRemedy) != 1 {
		t.Errorf("the remedy is %q", f.Remedy)
	}
}

func TestFastPaths_FindsThoseOfALocalFileSystem(t *testing.T) {
	dir := t.TempDir()
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil || judgeFileSystem(uint32(st.Type)).Status != OK {
		t.Skipf("the temporary directory is not on ext4, XFS or btrfs: %v", err)
	}
	f := checkFastPaths(dir)
	for _, name := range []string{"direct I/O", "fallocate", "hard links", "file leases"} {
		if strings.Contains(f.Detail, "no "+name) || strings.Contains(f.Detail, "not checked") {
			t.Errorf("%+v: want %s", f, name)
		}
	}
	present := []fastPath{{name: "a", works: func(*os.File) bool { return true }, remedy: "Get it."}}
	if got, want := judgeFastPaths(present, nil), (Finding{fastPathsCheck, OK, "a", ""}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestFastPaths_ReadsTheSettingOfHugePages(t *testing.T) {
	for setting, want := range map[string]bool{"always [madvise] never\n": true, "always madvise [never]\n": false} {
		if got := hasHugePages(fstest.MapFS{hugePagesSetting: {Data: []byte(setting)}}); got != want {
			t.Errorf("%q: got %t", setting, got)
		}
	}
}

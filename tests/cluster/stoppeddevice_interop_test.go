//go:build interop

package cluster

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness/sickdisk"
)

func TestInteropStoppedDevice_ReachesNoClientOnXFS(t *testing.T) { testStoppedDevice(t, xfsDir) }

// xfsDir mounts XFS from an image on the disk. Its loop device bypasses the page cache, so it stops with the disk.
func xfsDir(t *testing.T, d *sickdisk.Disk) string {
	run := func(program string, args ...string) string {
		out, err := exec.Command(program, args...).CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v: %s", program, err, out)
		}
		return strings.TrimSpace(string(out))
	}
	image, dir := filepath.Join(d.Dir(), "xfs"), t.TempDir()
	run("mkfs.xfs", "-q", "-d", "file,size=900m,name="+image)
	device := run("losetup", "--find", "--show", "--direct-io=on", image)
	defer run("losetup", "--detach", device) // takes effect when it is unmounted
	run("mount", "-t", "xfs", device, dir)
	t.Cleanup(func() { run("umount", dir) })
	return dir
}

package upgrade

import (
	"path/filepath"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness/latewritetest"
	"github.com/mortarmq/mortarmq/tests/harness/sickdisk"
)

func TestLateWrite_OfAReleaseIsAwaited(t *testing.T) {
	forReleases(t, []*version{newest}, func(t *testing.T, release *version) {
		for _, fileSystem := range []string{"ext4", "xfs"} {
			for _, top := range []topology{standalone, threeNodes} {
				t.Run(top.name+" on "+fileSystem, func(t *testing.T) {
					t.Parallel()
					disk := sickdisk.NewThrottled(t, fileSystem)
					d := release.prepare(t, top)
					d.Nodes[0].DataDir = filepath.Join(disk.Dir(), "data")
					d.startAll(release)
					r := latewritetest.Run{T: t, Brokers: d.Fixture, Disk: disk, Mortarmq: current.mortarmq}
					r.Kill()
					d.Nodes[0].Binary = current.mortard
					r.CheckSuccessor()
				})
			}
		}
	})
}

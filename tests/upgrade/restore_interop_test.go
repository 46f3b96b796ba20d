//go:build interop

package upgrade

import (
	"testing"
)

// A backup that is taken before finalizing restores to a directory at the release's level, which it still opens.
func TestInteropRestore_KeepsTheReleasesLevel(t *testing.T) {
	forReleases(t, supported, func(t *testing.T, release *version) {
		for _, move := range [][2]topology{{twoShards, threeNodes}, {threeNodes, twoShards}} {
			t.Run(move[0].name+" to "+move[1].name, func(t *testing.T) {
				t.Parallel()
				source, backup := release.deploy(t, move[0], release), t.TempDir()
				ds := writeDataset(source, "before")
				source.stopAll()
				source.startAll(current)
				source.cli(current, "backup "+backup).output(t)
				source.killAll()

				target := release.deploy(t, move[1], current)
				target.restore(current, backup)
				ds = ds.movedTo(target)
				ds.rewind()
				target.startAll(release)
				ds.verifyMessages()
				target.stopAll()
				target.startAll(current)
				target.awaitLevel(release.level)
				ds.verify()
			})
		}
	})
}

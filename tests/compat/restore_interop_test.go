//go:build interop

package compat

import (
	"os"
	"strconv"
	"testing"

	"github.com/mortarmq/mortarmq/internal/feature"
)

// A backup that is taken before finalizing restores to a directory at the base level, which the release still opens.
func TestInteropRestore_KeepsTheBaseLevel(t *testing.T) {
	needRelease(t)
	twoShards := topology{"two shards", 1, 2}
	for _, move := range [][2]topology{{twoShards, threeNodes}, {threeNodes, twoShards}} {
		t.Run(move[0].name+" to "+move[1].name, func(t *testing.T) {
			t.Parallel()
			source, backup := deploy(t, move[0], release), t.TempDir()
			ds := writeDataset(source, "before")
			source.stopAll()
			source.startAll(current)
			source.cli(current, "backup "+backup).output(t)
			source.killAll()

			target := deploy(t, move[1], current)
			target.killAll()
			for i, n := range target.nodes {
				check(t, os.RemoveAll(n.DataDir))
				command := "restore " + backup + " --journal-file-bytes 4MiB --data-dir " + n.DataDir
				if target.cluster != nil {
					command += " --node-id " + strconv.Itoa(i)
				}
				target.cli(current, command).output(t)
			}
			ds.deployment = target
			target.startAll(release)
			ds.verifyMessages()
			target.stopAll()
			target.startAll(current)
			target.awaitLevel(feature.Base)
			ds.verify()
		})
	}
}

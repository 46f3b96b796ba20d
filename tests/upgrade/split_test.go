package upgrade

import (
	"os"
	"testing"
)

func TestBackup_OfAReleaseIsSplit(t *testing.T) {
	forReleases(t, supported, func(t *testing.T, release *version) {
		d, backup := release.deploy(t, twoShards, release), t.TempDir()
		ds := writeDataset(d, "before")
		d.cli(release, "backup "+backup).output(t)
		d.killAll()
		d.restores++
		node := d.Nodes[0]
		check(t, os.RemoveAll(node.DataDir))
		d.cli(current, "restore "+backup+" --shards 4 --journal-file-bytes 4MiB --data-dir "+node.DataDir).output(t)
		d.cli(current, "dump --check "+node.DataDir).output(t)
		node.Config["shards"] = 4
		d.startAll(release) // a split writes no newer format
		ds.rewind()
		ds.verifyMessages()
		d.restart(0, current)
		ds.verify()
	})
}

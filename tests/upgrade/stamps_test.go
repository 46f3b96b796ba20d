package upgrade

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// A version that ignored the other's stamps would open the data too, so only a refusal shows that it reads them.
func TestStamps_OfEachVersionMakeTheOtherRefuseAnOldShard(t *testing.T) {
	forReleases(t, supported, func(t *testing.T, release *version) {
		for writer, reader := range map[*version]*version{release: current, current: release} {
			t.Run("written by "+writer.name, func(t *testing.T) {
				d := release.deploy(t, twoShards, release)
				d.cli(release, "topics create orders --partitions 2").output(t)
				d.restart(0, writer)
				d.stopAll()
				shard := filepath.Join(d.Nodes[0].DataDir, "shard-1")
				old, latest := filepath.Join(d.Site.Dir, "old"), filepath.Join(d.Site.Dir, "latest")
				check(t, os.CopyFS(old, os.DirFS(shard)))
				d.startAll(writer)
				d.cli(release, "pub orders a --partition 0").output(t)
				d.cli(release, "pub orders b --partition 1").output(t)
				d.stopAll()

				check(t, os.Rename(shard, latest))
				check(t, os.Rename(old, shard))
				d.launch(0, reader)
				err := d.Node(0).AwaitExit(await.Limit)
				if log := d.Node(0).Log(); err != nil || !strings.Contains(log, "is from start") {
					t.Fatalf("%s did not refuse the old shard (%v):\n%s", reader.name, err, log)
				}

				check(t, os.Rename(shard, old))
				check(t, os.Rename(latest, shard))
				d.startAll(reader)
				shell{}.wantLines(d, "sub orders --exit-empty", "a", "b")
			})
		}
	})
}

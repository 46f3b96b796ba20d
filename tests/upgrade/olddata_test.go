package upgrade

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// Only the release's own programs write the data, and only the working tree's read it. CI opens the data of each
// format level in one of two ways, and that of the newest release in both. The soak opens every release's in both.
func TestOldData_OfAKilledClusterOpensWhole(t *testing.T) { openKilledClusters(t, everyOtherSample(0)) }

func TestOldData_OfAStoppedBrokerAndItsBackupOpenWhole(t *testing.T) {
	openStoppedBrokersAndBackups(t, everyOtherSample(1))
}

func TestSoakOldData_OfEveryReleasesKilledClusterOpensWhole(t *testing.T) {
	testsize.Soak(t)
	openKilledClusters(t, releases)
}

func TestSoakOldData_OfEveryReleasesStoppedBrokerAndItsBackupOpenWhole(t *testing.T) {
	testsize.Soak(t)
	openStoppedBrokersAndBackups(t, releases)
}

// everyOtherSample returns half of the samples, beginning at the index first, and always the newest release.
func everyOtherSample(first int) (list []*version) {
	for i, release := range samples() {
		if i%2 == first || release == newest {
			list = append(list, release)
		}
	}
	return list
}

func openKilledClusters(t *testing.T, list []*version) {
	forReleases(t, list, func(t *testing.T, release *version) {
		d := release.deploy(t, threeNodes, release)
		ds := writeDataset(d, "before")
		formerLeader := d.leader()
		d.killAll()
		rewind := d.saveData()

		d.tools = current
		d.startAll(current)
		ds.verifyCopy()
		d.killAll()

		rewind()
		d.startAllBut(formerLeader)
		ds.verify()
		d.launch(formerLeader, current)
		d.awaitHealthy()
		d.lead(formerLeader)
		ds.verifyMessages()
	})
}

func openStoppedBrokersAndBackups(t *testing.T, list []*version) {
	forReleases(t, list, func(t *testing.T, release *version) {
		d, backup := release.deploy(t, fourShards, release), t.TempDir()
		ds := writeDataset(d, "before")
		// The first release has no such command. Its backups are copies of a data directory.
		hasBackup := release.level >= backupLevel
		if hasBackup {
			for _, command := range []string{"backup " + backup, "backup --final " + backup, "backup unfence"} {
				d.cli(release, command).output(t)
			}
		}
		d.stopAll()

		d.tools = current
		if hasBackup {
			d.cli(current, "backup verify "+backup).output(t)
			verifyOnOneNode(ds, backup)
			verifyOnThreeNodes(ds, backup)
		}
		d.startAll(current)
		ds.verify()
	})
}

func verifyOnOneNode(ds *dataset, backup string) {
	d := restoreInto(ds, fourShards, backup)
	defer d.killAll()
	d.startAll(current)
	ds.movedTo(d).verifyCopy()
}

// verifyOnThreeNodes first kills the leader. It cannot be dead from the start, because restored nodes hold their first
// election only when all three run.
func verifyOnThreeNodes(ds *dataset, backup string) {
	d := restoreInto(ds, topology{"cluster", harness.ClusterSize, fourShards.shards}, backup)
	defer d.killAll()
	d.startAll(current)
	order := d.leaderLast()
	d.Kill(order[2])
	d.AwaitHealthy(order[:2]...)
	ds.movedTo(d).verifyCopy()
}

// restoreInto returns a new deployment that has the backup of a dataset, and has not started.
func restoreInto(ds *dataset, top topology, backup string) *deployment {
	d := ds.release.prepare(ds.t, top)
	d.tools = current
	d.restore(current, backup)
	return d
}

// startAllBut starts the working tree's broker on two nodes of a cluster.
func (d *deployment) startAllBut(dead int) {
	d.t.Helper()
	var others []int
	for i := range d.Nodes {
		if i != dead {
			d.launch(i, current)
			others = append(others, i)
		}
	}
	d.AwaitHealthy(others...)
}

// saveData copies the data of stopped nodes, and returns a function that moves the copies back.
func (d *deployment) saveData() (rewind func()) {
	dir := d.t.TempDir()
	for i, n := range d.Nodes {
		check(d.t, os.CopyFS(filepath.Join(dir, fmt.Sprint(i)), os.DirFS(n.DataDir)))
	}
	return func() {
		for i, n := range d.Nodes {
			check(d.t, os.RemoveAll(n.DataDir))
			check(d.t, os.Rename(filepath.Join(dir, fmt.Sprint(i)), n.DataDir))
		}
	}
}

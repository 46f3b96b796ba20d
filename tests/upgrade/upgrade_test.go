package upgrade

import (
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
)

func TestData_SurvivesUpgradeAndRollback(t *testing.T) {
	upgradeAndRollBack(t, map[topology]string{threeNodes: "stopped", standalone: "killed", fourShards: "killed"})
}

func TestSoakData_SurvivesUpgradeAndRollbackWithTheOtherEndings(t *testing.T) {
	testsize.Soak(t)
	upgradeAndRollBack(t, map[topology]string{threeNodes: "killed", standalone: "stopped", fourShards: "stopped"})
}

// upgradeAndRollBack ends each version in the way that is given for a topology.
func upgradeAndRollBack(t *testing.T, ways map[topology]string) {
	forReleases(t, supported, func(t *testing.T, release *version) {
		for top, how := range ways {
			t.Run(top.name+" "+how, func(t *testing.T) {
				t.Parallel()
				d, end := release.deploy(t, top, release), endings[how]
				before := writeDataset(d, "before")
				leader := d.leader()
				end(d)
				d.wantTables(leader, dedupTable, cancelTable)

				d.startAll(current)
				after := writeDataset(d, "after")
				before.verify()
				end(d)

				d.startAll(release)
				before.verifyMessages()
				after.verify()
				end(d)

				// The release has changed the data, but not the files that only this version knows.
				d.startAll(current)
				after.verifyMessages()
			})
		}
	})
}

// Both versions' Go clients run throughout. With the leader last, the release leads upgraded followers on the way up, and this version leads
// released followers on the way back.
func TestRollingUpgradeAndRollback_LoseNothingUnderLoad(t *testing.T) {
	forReleases(t, supported, func(t *testing.T, release *version) {
		for _, top := range []topology{threeNodes, standalone} {
			t.Run(top.name, func(t *testing.T) {
				t.Parallel()
				d := release.deploy(t, top, release)
				loads := []*load{startLoad(d, release), startLoad(d, current)}
				for _, v := range []*version{current, release} {
					for _, i := range d.leaderLast() {
						d.restart(i, v)
						for _, l := range loads {
							l.awaitProgress()
						}
					}
				}
				for _, l := range loads {
					l.finish()
				}
				d.wantNoRejectedFrames()
			})
		}
	})
}

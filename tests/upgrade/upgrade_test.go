package upgrade

import (
	"os"
	"testing"

	"github.com/mortarmq/mortarmq/internal/feature"
)

// A release that selected leaves out of the other tests must still have its data opened.
func TestData_OfEveryOlderReleaseOpensDirectly(t *testing.T) {
	forReleases(t, releases[:len(releases)-1], func(t *testing.T, release *version) {
		for top, how := range map[topology]string{threeNodes: "killed", fourShards: "stopped"} {
			t.Run(top.name+" "+how, func(t *testing.T) {
				t.Parallel()
				d := release.deploy(t, top, release)
				ds := writeDataset(d, "before")
				endings[how](d)
				d.startAll(current)
				ds.verify()
			})
		}
	})
}

// endingsFor returns one ending for each topology, or all of them if allReleases is set. The others meet those
// topologies in TestData_OfEveryOlderReleaseOpensDirectly and the rolling upgrade.
func endingsFor(top topology) map[string]func(*deployment) {
	if os.Getenv(allReleases) == "1" {
		return endings
	}
	how := "killed"
	if top == threeNodes {
		how = "stopped"
	}
	return map[string]func(*deployment){how: endings[how]}
}

func TestData_SurvivesUpgradeAndRollback(t *testing.T) {
	forReleases(t, selected(releases), func(t *testing.T, release *version) {
		for _, top := range topologies {
			for how, end := range endingsFor(top) {
				t.Run(top.name+" "+how, func(t *testing.T) {
					t.Parallel()
					d := release.deploy(t, top, release)
					before := writeDataset(d, "before")
					leader := d.leader()
					end(d)
					if release.level >= feature.PublishOnce.Level {
						d.wantTables(leader, dedupTable, cancelTable)
					}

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
		}
	})
}

// Both versions' Go clients run throughout. With the leader last, the release leads upgraded followers on the way up, and this version leads
// released followers on the way back.
func TestRollingUpgradeAndRollback_LoseNothingUnderLoad(t *testing.T) {
	forReleases(t, selected(releases), func(t *testing.T, release *version) {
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

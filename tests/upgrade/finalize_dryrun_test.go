package upgrade

import (
	"fmt"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

func TestFinalize_ADryRunChecksAndLeavesRollbackPossible(t *testing.T) {
	forReleases(t, belowNewestLevel(), func(t *testing.T, release *version) {
		d := release.deploy(t, threeNodes, release)
		awaitDryRun := func(code int, text string) {
			await.Until(t, "the dry run reports "+text, func() error {
				r := d.cli(current, "cluster finalize --dry-run")
				if r.code != code || !strings.Contains(r.stderr, text) {
					return fmt.Errorf("got %+v, want exit code %d", r, code)
				}
				return nil
			})
		}
		awaitDryRun(0, "upgrade every node") // like the real run, which would finalize the release's own level
		d.stopAll()
		d.startAll(current)
		awaitDryRun(0, fmt.Sprintf("would rise from %d to %d", release.level, feature.Newest))
		follower := d.leaderLast()[0]
		d.Stop(follower)
		awaitDryRun(4, fmt.Sprintf("node %d is unreachable", follower))
		d.launch(follower, release)
		d.awaitHealthy()
		d.stopAll()
		d.startAll(release)
	})
}

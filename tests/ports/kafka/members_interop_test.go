//go:build interop

package kafka

import (
	"context"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness/jvm"
)

// Java's commitSync does not repeat a commit that the coordinator refuses because it does not know the member.
func TestSoakJavaConsumer_CommitsThroughChangesOfLeader(t *testing.T) {
	t.Parallel()
	program, err := jvm.Compile(t.Context(), "testdata/SteadyConsumers.java")
	check(t, err)
	ctx, g := startSteadyGroup(t)
	whileRunning(ctx, t, program, []string{g.addrs}, func(ctx context.Context) {
		g.awaitMembers(ctx, 2)
		g.awaitCommits(ctx, "at first")
		g.changeLeaders(ctx, 2)
	})
}

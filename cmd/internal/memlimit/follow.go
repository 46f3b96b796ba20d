package memlimit

import (
	"context"
	"io/fs"
	"time"

	"github.com/mortarmq/mortarmq/cmd/internal/cgroup"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
)

// followInterval is how often the cgroup's limit is read. The kernel has no event for a change of a hidden parent.
const followInterval = time.Second

// FollowCgroup fits the plan to each change of the cgroup's limit, and reports the new plan, until ctx ends.
func (g *Governor) FollowCgroup(ctx context.Context, root fs.FS, report func(Plan)) {
	for ctxtime.Sleep(ctx, followInterval) == nil {
		// A failed read must not look like a removed limit.
		if limit, err := cgroup.MemoryLimit(root); err == nil && limit != g.Plan().host.Cgroup {
			report(g.ChangePlan(func(p Plan) Plan { return p.withCgroupLimit(limit) }))
		}
	}
}

package memlimit

import (
	"io/fs"
	"log/slog"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"github.com/mortarmq/mortarmq/internal/budget"
)

// changingCgroup is a file system with the text of memory.max. While that is empty, it lacks file descriptors.
type changingCgroup struct{ atomic.Pointer[string] }

func (c *changingCgroup) Open(name string) (fs.File, error) {
	limit := *c.Load()
	if limit == "" {
		return nil, syscall.EMFILE
	}
	return fstest.MapFS{
		"proc/self/cgroup": {Data: []byte("0::/\n")}, "sys/fs/cgroup/memory.max": {Data: []byte(limit)},
	}.Open(name)
}

func TestFollowCgroup_FollowsBothWaysAndIgnoresAFailedRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var root changingCgroup
		var reports atomic.Int32
		g := &Governor{Pool: budget.NewPool(0, nil), log: slog.New(slog.DiscardHandler)}
		g.ChangePlan(func(Plan) Plan { return New(container(2048), Settings{}, 1) })
		go g.FollowCgroup(t.Context(), &root, func(Plan) { reports.Add(1) })
		for _, c := range []struct {
			text        string
			limit, heap int64 // MiB
			reports     int32
		}{
			{"2147483648", 1920, 1496, 0}, {"536870912", 480, 160, 1}, {"", 480, 160, 1}, {"max", 65536, 65112, 2},
		} {
			root.Store(&c.text)
			time.Sleep(3 * followInterval)
			p := g.Plan()
			if p.Limit != c.limit*mib || p.HeapBytes != c.heap*mib || g.Pool.PlannedSize() != p.ClientBytes ||
				reports.Load() != c.reports {
				t.Errorf("%+v: got %+v after %d reports", c, p, reports.Load())
			}
		}
	})
}

func TestPlan_SettingsWinOverAChangedCgroup(t *testing.T) {
	set := New(container(2048), Settings{Limit: 1024 * mib}, 1)
	lowered := set.withCgroupLimit(512 * mib)
	if problem, _ := lowered.Warning(); lowered.HeapBytes != set.HeapBytes || !strings.Contains(problem, "only 512MiB") {
		t.Errorf("got %+v and the warning %q", lowered, problem)
	}
	set = New(container(2048), Settings{GoLimit: 400 * mib}, 1)
	if raised := set.withCgroupLimit(8192 * mib); raised.ClientBytes != set.ClientBytes {
		t.Errorf("the budgets have outgrown GOMEMLIMIT: %+v", raised)
	}
}

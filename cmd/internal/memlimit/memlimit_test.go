package memlimit

import (
	"bytes"
	"log/slog"
	"math"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/budget"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

var largeHost = Host{Installed: 64 << 30, Cgroup: math.MaxInt64}

func container(limitMiB int64) Host { return Host{Installed: 64 << 30, Cgroup: limitMiB * mib} }

func TestPlan_DividesTheLimit(t *testing.T) {
	for _, c := range []struct {
		host                Host
		settings            Settings
		shards              int
		limit, shard, heap  int64 // MiB
		refusal, wantAdvice string
	}{
		{host: largeHost, shards: 4, limit: 65536, shard: 384, heap: 63960},
		{host: container(4096), shards: 2, limit: 3840, shard: 384, heap: 3032},
		{host: container(1024), shards: 1, limit: 960, shard: 348, heap: 572},
		{host: container(512), shards: 1, limit: 480, shard: 108, heap: 332},
		{host: container(4096), settings: Settings{Limit: 512 * mib}, shards: 1, limit: 512, shard: 124, heap: 348},
		{host: container(256), shards: 1, limit: 224, shard: 96, heap: 88, wantAdvice: "container's memory limit to 488MiB"},
		{host: container(64), shards: 4, limit: 32, shard: 96, heap: 64, wantAdvice: "container's memory limit to 794MiB"},
		{host: container(512), settings: Settings{ShardBytes: 384 * mib}, shards: 1, limit: 480, shard: 384, heap: 160,
			wantAdvice: "794MiB, or remove the setting memory_bytes"},
		{host: container(512), settings: Settings{TailBytes: 100 * mib}, shards: 1, limit: 480, shard: 200, heap: 240,
			wantAdvice: "or remove the setting tail_bytes"},
		{host: container(1024), settings: Settings{GoLimit: 900 * mib}, shards: 1, limit: 960, shard: 348, heap: 572,
			wantAdvice: "unset GOMEMLIMIT"},
		{host: container(512), settings: Settings{Limit: 2 << 30}, shards: 1, limit: 2048, shard: 384, heap: 1624,
			wantAdvice: "lower it"},
		{host: largeHost, settings: Settings{Limit: 256 * mib}, shards: 2, limit: 256, shard: 96, heap: 85,
			refusal: "2 shards needs at least 296MiB", wantAdvice: "raise memory_limit_bytes to 552MiB"},
	} {
		p := New(c.host, c.settings, c.shards)
		if p.Limit/mib != c.limit || p.ShardBytes/mib != c.shard || p.HeapBytes/mib != c.heap {
			t.Errorf("%+v: got %+v", c, p)
		}
		if err := p.Check(); (err != nil) != (c.refusal != "") || (err != nil && !strings.Contains(err.Error(), c.refusal)) {
			t.Errorf("%+v: got the error %v", c, err)
		}
		if _, remedy := p.Warning(); (remedy != "") != (c.wantAdvice != "") || !strings.Contains(remedy, c.wantAdvice) {
			t.Errorf("%+v: got the advice %q", c, remedy)
		}
	}
}

func TestPlan_FitsEveryLimitThatGetsNoWarning(t *testing.T) {
	for shards := 1; shards <= 8; shards++ {
		warned := true
		for limit := int64(16); limit < 8192; limit++ {
			p := New(container(limit), Settings{}, shards)
			problem, _ := p.Warning()
			if p.Check() != nil || (problem != "" && !warned) {
				t.Fatalf("%d MiB, %d shards: %v, %q", limit, shards, p.Check(), problem)
			}
			warned = problem != ""
			if !warned && (p.offHeapBytes()+p.HeapBytes > p.Limit || p.HeapBytes < safeHeapBytes) {
				t.Fatalf("%d MiB, %d shards: %+v", limit, shards, p)
			}
		}
		if warned {
			t.Errorf("8 GiB are too small for %d shards", shards)
		}
	}
}

func TestGovernor_MakesSpaceForTheBrokersState(t *testing.T) {
	var log bytes.Buffer
	var softLimit int64
	g := &Governor{
		Pool: budget.NewPool(0, nil), log: slog.New(slog.NewTextHandler(&log, nil)),
		plan: Plan{HeapBytes: 1000, ClientBytes: 400}, setSoftLimit: func(n int64) int64 { softLimit = n; return 0 },
	}
	g.Pool.Open(budget.Spec{Max: 1000}).Add(300)
	for _, c := range []struct {
		state, clients, softLimit int64
		warnings                  int
	}{
		{100, 400, 1000, 0}, {450, 250, 1000, 0}, {900, 100, 1600, 0}, {1200, 100, 2000, 1}, {1500, 100, 2400, 1},
		{100, 400, 1000, 1},
	} {
		g.adjust(300 + c.state)
		if g.Pool.Size() != c.clients || softLimit != c.softLimit || strings.Count(log.String(), "outgrown") != c.warnings {
			t.Errorf("%+v: clients get %d bytes, the soft limit is %d, and the log has %q", c, g.Pool.Size(), softLimit, &log)
		}
	}
}

func TestGovernor_CollectsMoreOftenInANearlyFullContainer(t *testing.T) {
	g := &Governor{
		Pool: budget.NewPool(0, nil), log: slog.New(slog.DiscardHandler), setSoftLimit: func(int64) int64 { return 0 },
		plan: New(Host{Installed: 64 << 30, Cgroup: 512 * mib}, Settings{}, 1),
	}
	for live, want := range map[int64]int64{100: 332, 300: 400, 360: 418, 416: 442} {
		g.adjust(live * mib)
		if g.softLimit != want*mib {
			t.Errorf("with %d MiB live, the soft limit is %d MiB, want %d", live, g.softLimit/mib, want)
		}
	}
}

func TestGovern_FollowsEachCollection(t *testing.T) {
	t.Setenv("GOMEMLIMIT", "off")
	t.Setenv("GOGC", "100")
	plan := Plan{HeapBytes: 100 * mib, ClientBytes: 40 * mib}
	g := Govern(t.Context(), plan, slog.New(slog.DiscardHandler))
	sizeAfterCollection := func() int64 {
		runtime.GC()
		return g.Pool.Size()
	}
	state := make([]byte, 80*mib)
	await.Equal(t, "the pool beside much state", plan.ClientBytes/minClientDivisor, sizeAfterCollection)
	runtime.KeepAlive(state)
	await.Equal(t, "the pool after the state is freed", plan.ClientBytes, sizeAfterCollection)
}

func TestGovernor_CollectsASmallHeapLessOften(t *testing.T) {
	for _, c := range []struct {
		heapLimitMiB, liveMiB int64
		percent               int
	}{
		{3416, 0, 3200}, {3416, 24, 500}, {3416, 64, 200}, {3416, 65, 100}, {3416, 5000, 100},
		{332, 10, 400}, {332, 24, 100}, {64, 4, 200}, {64, 10, 100},
	} {
		var set []int
		g := &Governor{
			Pool: budget.NewPool(0, nil), log: slog.New(slog.DiscardHandler), plan: Plan{HeapBytes: c.heapLimitMiB * mib},
			setGCPercent: func(n int) int { set = append(set, n); return 0 },
		}
		g.adjust(c.liveMiB * mib)
		g.adjust(c.liveMiB * mib)
		if len(set) != 1 || set[0] != c.percent {
			t.Errorf("%+v: GOGC was set to %v", c, set)
		}
	}
}

func TestGovern_DoesNotOverrideGOGC(t *testing.T) {
	t.Setenv("GOMEMLIMIT", "off")
	defer debug.SetGCPercent(debug.SetGCPercent(50))
	for _, variable := range []string{"50", ""} {
		t.Setenv("GOGC", variable)
		t.Run("GOGC="+variable, func(t *testing.T) {
			Govern(t.Context(), New(largeHost, Settings{}, 1), slog.New(slog.DiscardHandler))
			samples := []metrics.Sample{{Name: "/gc/gogc:percent"}}
			metrics.Read(samples)
			if percent := samples[0].Value.Uint64(); (percent == 50) != (variable == "50") {
				t.Errorf("the collector's percentage is %d", percent)
			}
		})
	}
}

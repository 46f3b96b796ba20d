package shard

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/protocol"
)

// In a script, p, l and m publish with quorum, local and memory durability; S seals, F flushes, L releases the local
// publishes, C commits, X refuses, R responds, and a dot is one second.
func TestPublishTimer_BlamesTheRightStage(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		script         string
		count, seconds uint64
		slow           []string
	}{
		"healthy":              {"ppSFCRR", 2, 0, nil},
		"each with its time":   {"p..pS.FCR", 2, 4, []string{"queue"}},
		"slow disk":            {"pS..F.CR", 1, 3, []string{"flush"}},
		"slow followers":       {"pS.F..CR", 1, 3, []string{"quorum"}},
		"slow response":        {"pSFC.R", 1, 1, []string{"response"}},
		"commit before flush":  {"pSCR..FR", 1, 0, []string{"flush"}},
		"local does not wait":  {"plSFLR..CR", 2, 2, []string{"quorum"}},
		"local after a commit": {"lSCRFLR", 1, 0, nil},
		"memory does not wait": {"mSR.FCR", 1, 0, []string{"flush"}},
		"refused":              {"plSFX.CR", 0, 0, nil},
		"a follower":           {"S.F...CR", 0, 0, []string{"flush"}},
	} {
		now, l := time.Hour, stat.NewLatency(time.Millisecond)
		timer := newPublishTimer(func() time.Duration { return now }, l.Shard(0))
		var r roundTimes
		steps := map[rune]func(){
			'p': func() { timer.onAppended(&r, 1, now, protocol.DurabilityQuorum) },
			'l': func() { timer.onAppended(&r, 1, now, protocol.DurabilityLocal) },
			'm': func() { timer.onAppended(&r, 1, now, protocol.DurabilityMemory) },
			'S': func() { r = timer.onSealed(r) },
			'F': func() { timer.onFlushed(&r) },
			'L': func() { timer.onLocallyDurable(&r) },
			'C': func() { timer.onCommitted(&r) },
			'.': func() { now += time.Second },
			'X': r.clearWaiting, 'R': timer.onResponded,
		}
		for _, step := range c.script {
			steps[step]()
		}
		var slow []string
		for len(l.SlowCommits()) > 0 {
			slow = append(slow, (<-l.SlowCommits()).Longest().String())
		}
		d := l.Shard(0).Publish.Load()
		if d.Count() != c.count || d.Micros != c.seconds*1e6 || !slices.Equal(slow, c.slow) {
			t.Errorf("%s: %d publishes in %d µs, slow in %v; want %+v", name, d.Count(), d.Micros, slow, c)
		}
	}
}

func TestPublishTimer_CountsPublishesThatSeveralRoundsLeftBehind(t *testing.T) {
	t.Parallel()
	for missed, want := range map[int]uint64{0: 0, backlogRounds - 1: 0, backlogRounds: 1} {
		now, stats := time.Hour, stat.NewLatency(0).Shard(0)
		timer := newPublishTimer(func() time.Duration { return now }, stats)
		readAt := now
		for range missed {
			now += time.Second
			timer.onSealed(roundTimes{})
		}
		var r roundTimes
		timer.onAppended(&r, 1, readAt, protocol.DurabilityQuorum)
		timer.onAppended(&r, 2, now, protocol.DurabilityQuorum)
		timer.onSealed(r)
		if got := stats.Backlogged.Load(); got != want {
			t.Errorf("after %d rounds, %d publishes are backlogged, want %d", missed, got, want)
		}
	}
}

// timedRound returns a function that does all the timing of a round with one publish, on the real clock.
func timedRound() func() {
	began := time.Now()
	timer := newPublishTimer(func() time.Duration { return time.Since(began) }, stat.NewLatency(time.Second).Shard(0))
	return func() {
		var r roundTimes
		timer.onAppended(&r, 1, timer.now(), protocol.DurabilityQuorum)
		r = timer.onSealed(r)
		timer.onFlushed(&r)
		timer.onCommitted(&r)
		timer.onResponded()
	}
}

func TestPublishTimer_DoesNotAllocate(t *testing.T) {
	if n := testing.AllocsPerRun(100, timedRound()); n != 0 {
		t.Errorf("%v allocations per round", n)
	}
}

func BenchmarkPublishTimer(b *testing.B) {
	round := timedRound()
	for b.Loop() {
		round()
	}
}

func TestAckTimer_SeesEveryRoundOfAStall(t *testing.T) {
	t.Parallel()
	timer := ackTimer{ackLatencies: new(stat.Histogram)}
	sealedAt := func(i replica.Index) time.Duration { return time.Duration(i) * time.Millisecond }
	for _, index := range []replica.Index{100, 400, 400, 399} {
		timer.onAck(index, sealedAt(index+1), sealedAt)
	}
	if d := timer.ackLatencies.Load(); d.Count() != 300 || d.Quantile(0.5).Round(50*time.Millisecond) != 150*time.Millisecond {
		t.Errorf("%d rounds with a median of %v, want 300 with about 150ms", d.Count(), d.Quantile(0.5))
	}
}

// In a script, S seals and F flushes the oldest round. ( and ) enclose a sweep's operation on this shard, and [ begins
// one on another shard. A dot is half of the last flush's duration, and a dash one second.
func TestPublishTimer_FindsTheWorkThatAFlushMet(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		script       string
		sampled, met uint64
		logged       string
	}{
		"in flight at the seal":            {"(S-)F", 1, 1, "sweep"},
		"begun just after the seal":        {"S.(-)F", 1, 1, "sweep"},
		"begun during a stall":             {"S...(-F", 1, 0, ""},
		"ended before the seal":            {"()S-F", 1, 0, ""},
		"on another shard":                 {"[S-F", 1, 1, "sweep"},
		"ended on only one shard":          {"([)S-F", 1, 1, "sweep"},
		"after many operations":            {strings.Repeat("()", 200) + "S-F", 1, 0, ""},
		"rounds that queue behind a stall": {"S...(S.S-FFF", 1, 0, ""},
		"a long flush lengthens no window": {"S-FS-(-F", 2, 0, ""},
	} {
		const usual = 400 * time.Microsecond
		now, l := time.Hour, stat.NewLatency(time.Second/2)
		stats, sweep := l.Shard(0), stat.WorkSet(0).With(stat.WorkSweep)
		timer := newPublishTimer(func() time.Duration { return now }, stats)
		timer.lastFlushDuration = usual
		var rounds []roundTimes
		steps := map[rune]func(){
			'S': func() { rounds = append(rounds, timer.onSealed(roundTimes{})) },
			'F': func() {
				timer.onFlushed(&rounds[0])
				rounds = rounds[1:]
			},
			'(': func() { stats.Work.Observe(now, sweep) },
			')': func() { stats.Work.Observe(now, 0) },
			'[': func() { l.Shard(1).Work.Observe(now, sweep) },
			'.': func() { now += usual / 2 },
			'-': func() { now += time.Second },
		}
		for _, step := range c.script {
			steps[step]()
		}
		sampled, met := stats.FlushSamples.All.Load().Count(), stats.FlushSamples.During[stat.WorkSweep].Load().Count()
		if logged := (<-l.SlowCommits()).Work.String(); sampled != c.sampled || met != c.met || logged != c.logged {
			t.Errorf("%s: %d of %d flushes met a sweep, and the log has %q; want %+v", name, met, sampled, logged, c)
		}
	}
}

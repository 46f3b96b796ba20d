package diagnosis

import (
	"os"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/internal/waits"
)

func TestDiagnose_BlamesClientsOnlyWithoutWaits(t *testing.T) {
	held := func(kind waits.Kind, waitedUs int64) WaitCounters {
		return WaitCounters{Held: []HeldMessages{{waits.Subject{Kind: kind, Group: "g"}, 3, waitedUs, 8e6}}}
	}
	counted := func(kind waits.Kind, n uint64, active bool) WaitCounters {
		return WaitCounters{Counts: []waits.WaitCount{{Subject: waits.Subject{Kind: kind}, Count: n, Active: active}}}
	}
	probed := func(e events) WaitCounters {
		return WaitCounters{EventLoops: []stat.Distribution{{}, e.distribution()}}
	}
	var none WaitCounters
	for name, c := range map[string]struct {
		before, after WaitCounters
		says          string // empty if there is no wait
	}{
		"a wait within the target":  {none, held("consumers", 19_000), ""},
		"a wait beyond it":          {none, held("max_rate", 5e6), `group "g" waited at least 5.0 s`},
		"handlers at work":          {none, held("unacknowledged", 500_000), ""},
		"earlier refusals":          {counted(waits.DiskFull, 5, false), counted(waits.DiskFull, 5, false), ""},
		"new refusals":              {counted(waits.DiskFull, 5, false), counted(waits.DiskFull, 9, false), "4 times"},
		"one waiting handshake":     {none, counted(waits.Handshakes, 0, true), ""},
		"a lasting shortage":        {counted(waits.Memory, 1, true), counted(waits.Memory, 1, true), "memory budget"},
		"a kind of a later release": {none, counted("novel", 1, false), "novel"},
		"one late probe":            {none, probed(events{ms: 40, 90 * ms: 1}), ""},
		"a full event loop":         {none, probed(events{40 * ms: 40}), "Event loop 1 of node 0 is full"},
	} {
		nodes := healthyCluster(1)
		c.after.Samples = minSamples
		nodes[0].Before.Waits, nodes[0].After.Waits = &c.before, &c.after
		r := Diagnose("", watched, DefaultTarget, nodes)
		healthy := c.says == ""
		if r.Cause != CauseNone || !r.WaitsComplete || strings.Contains(r.Summary, "their network") != healthy ||
			(len(r.Waits) == 0) != healthy || (!healthy && !strings.Contains(r.Waits[0].Summary, c.says)) {
			t.Errorf("%s: got %s: %s %+v", name, r.Cause, r.Summary, r.Waits)
		}
	}
}

func TestDiagnose_DoesNotRuleOutWaitsWithoutSamples(t *testing.T) {
	c := healthyCluster(1)
	c[0].Before.Waits, c[0].After.Waits = new(WaitCounters), new(WaitCounters)
	if r := Diagnose("", watched, DefaultTarget, c); r.WaitsComplete || !strings.Contains(r.Summary, "too few samples") {
		t.Errorf("got %+v", r)
	}
}

func TestDiagnose_ExplainsAWaitLikeItsStall(t *testing.T) {
	for _, c := range stat.Causes {
		nodes := healthyCluster(1)
		nodes[0].Before.Waits = &WaitCounters{}
		nodes[0].After.Waits = &WaitCounters{Held: []HeldMessages{{c.Subject("t", "g"), 3, 5e6, 5e6}}}
		got := Diagnose("", watched, DefaultTarget, nodes).Waits
		if len(got) != 1 || !strings.Contains(got[0].Summary, c.Detail) || got[0].Remedy != c.Remedy {
			t.Errorf("got %+v for %+v", got, c)
		}
	}
}

func TestWaitRules_AreInTheReference(t *testing.T) {
	page, err := os.ReadFile("../../../docs/reference/monitoring.md")
	if err != nil {
		t.Fatal(err)
	}
	for kind := range waitRules {
		if !strings.Contains(string(page), "| `"+string(kind)+"` |") {
			t.Errorf("%s is missing", kind)
		}
	}
}

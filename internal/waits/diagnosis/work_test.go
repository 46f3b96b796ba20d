package diagnosis

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/stat"
)

// flushesByWork has the flushes that met each kind of work.
type flushesByWork map[string]events

// sample gives a node flushes, some of which met background work.
func (c cluster) sample(id int, all events, met flushesByWork) {
	c.flushes(id, all)
	c[id].Before.SampledFlush, c[id].After.SampledFlush = new(stat.Distribution), new(all.distribution())
	for work, flushes := range met {
		c[id].After.BackgroundWork = append(c[id].After.BackgroundWork,
			WorkCounters{Work: work, Flush: flushes.distribution()})
	}
}

func TestDiagnose_NamesBackgroundWorkOnlyOnEvidence(t *testing.T) {
	stalls, delayed := events{ms: 8000, 60 * ms: 20}, events{ms: 9000, 50 * ms: 1000}
	oneStall, oneDelay := events{ms: 9000, 25 * ms: 30, 500 * ms: 1}, events{ms: 9500, 400 * ms: 500}
	for name, want := range map[string]struct {
		publishes, flushes events
		met                flushesByWork
		cause              Cause
		work               string
	}{
		"a sweep meets the stalls": {delayed, stalls,
			flushesByWork{"sweep": {ms: 400, 60 * ms: 18}, "writeback": {ms: 800, 60 * ms: 2}}, CauseDisk, "sweep"},
		"work that runs for half of the time meets all stalls": {delayed, stalls,
			flushesByWork{"sweep": {ms: 4000, 60 * ms: 20}}, CauseDisk, "sweep"},
		"the rarer of two kinds": {delayed, stalls,
			flushesByWork{"sweep": {ms: 3000, 60 * ms: 20}, "removal": {ms: 50, 60 * ms: 19}}, CauseDisk, "removal"},
		"one long stall in rare work": {oneDelay, oneStall,
			flushesByWork{"checkpoint": {ms: 5, 500 * ms: 1}}, CauseDisk, "checkpoint"},
		"a kind of a later release": {delayed, stalls, flushesByWork{"new": {60 * ms: 20}}, CauseDisk, "new"},

		"one long stall in frequent work": {oneDelay, oneStall,
			flushesByWork{"sweep": {ms: 2000, 500 * ms: 1}}, CauseDisk, ""},
		"stalls meet the work as other flushes do": {delayed, stalls,
			flushesByWork{"sweep": {ms: 4800, 60 * ms: 13}}, CauseDisk, ""},
		"many stalls meet it slightly more often": {delayed, events{ms: 8000, 25 * ms: 300},
			flushesByWork{"sweep": {ms: 3200, 25 * ms: 180}}, CauseDisk, ""},
		"the work hardly pauses": {delayed, events{ms: 8000, 25 * ms: 300},
			flushesByWork{"sweep": {ms: 7500, 25 * ms: 300}}, CauseDisk, ""},
		"the work never pauses": {delayed, stalls, flushesByWork{"sweep": stalls}, CauseDisk, ""},
		"the work meets a minority of the stalls": {delayed, stalls,
			flushesByWork{"removal": {60 * ms: 6}}, CauseDisk, ""},
		"a disk that is always slow, and slower in a sweep": {events{60 * ms: 9000, 400 * ms: 1000},
			events{30 * ms: 250, 300 * ms: 8}, flushesByWork{"sweep": {300 * ms: 8}}, CauseDisk, ""},
		"no work": {delayed, stalls, flushesByWork{"sweep": nil}, CauseDisk, ""},
		"the p99 is fine": {events{ms: 10_000, 60 * ms: 50}, events{ms: 9000, 60 * ms: 3},
			flushesByWork{"sweep": {60 * ms: 3}}, CauseNone, ""},
	} {
		c := healthyCluster(1)
		c.publishes(want.publishes)
		c.sample(0, want.flushes, want.met)
		r := Diagnose("", watched, DefaultTarget, c)
		if r.Cause != want.cause || r.Work != want.work {
			t.Errorf("%s: got %s and %q: %s; want %s and %q", name, r.Cause, r.Work, r.Summary, want.cause, want.work)
		}
		named := want.work != ""
		if strings.Contains(r.Summary, "background work") != named || (named && r.Remedy == "") {
			t.Errorf("%s: the summary is %q, and the remedy %q", name, r.Summary, r.Remedy)
		}
	}
}

func TestDiagnose_NamesTheBackgroundWorkOfAFollowerThatCommitsNeed(t *testing.T) {
	c, late := healthyCluster(3), events{ms: 9000, 50 * ms: 1000}
	c.down(1)
	c.commits(late)
	c.acks(2, late, ms)
	c.sample(2, events{ms: 8000, 60 * ms: 20}, flushesByWork{"removal": {ms: 100, 60 * ms: 20}})
	const summary = "Node 2 is a slow follower, with a p99 of 51 ms. It is slowed by background work: 100% of its " +
		"flushes above 25 ms met the removal of files, but only 1.5% of all. They took up to 64 ms."
	if r := Diagnose("", watched, DefaultTarget, c); r.Cause != CauseFollower || r.Work != "removal" ||
		r.Summary != summary || !strings.Contains(r.Remedy, "discard") {
		t.Errorf("got %s and %q: %s %s", r.Cause, r.Work, r.Summary, r.Remedy)
	}
}

func TestDiagnose_ReportsTheBackgroundWorkOfTheInterval(t *testing.T) {
	c, earlier := healthyCluster(3), events{time.Second: 500}.distribution()
	all, met := events{ms: 96, 60 * ms: 4}.distribution(), events{ms: 7, 60 * ms: 3}.distribution()
	c[0].Before.SampledFlush, c[0].After.SampledFlush = &earlier, new(all.Plus(earlier))
	c[0].Before.BackgroundWork = []WorkCounters{{"sweep", 5, 1000, earlier}}
	c[0].After.BackgroundWork = []WorkCounters{{"sweep", 7, 4000, met.Plus(earlier)}}
	nodes := Diagnose("", watched, DefaultTarget, c).Nodes
	if !slices.Equal(nodes[0].BackgroundWork, []NodeWork{{"sweep", 2, 3, 10, 75}}) || nodes[1].BackgroundWork != nil {
		t.Errorf("the nodes are %+v", nodes)
	}
}

func TestWorkKinds_HasARemedyForEachKind(t *testing.T) {
	for _, w := range stat.Works {
		if kind := workKinds[w.String()]; kind.phrase == "" || kind.remedy == "" {
			t.Errorf("%v has %+v", w, kind)
		}
	}
}

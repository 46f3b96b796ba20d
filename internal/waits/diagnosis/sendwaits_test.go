package diagnosis

import (
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/waits"
	"github.com/mortarmq/mortarmq/internal/waits/sendwait"
)

// diagnoseSends reports on a broker with 1,000 quick deliveries, whose listeners have the given readings.
func diagnoseSends(before, after []sendwait.SendCount) LatencyReport {
	c := healthyCluster(1)
	c[0].After.Delivery = events{ms / 4: 1000}.distribution()
	c[0].Before.Waits, c[0].After.Waits = &WaitCounters{Sends: before}, &WaitCounters{Samples: 9, Sends: after}
	return Diagnose("", watched, DefaultTarget, c)
}

func sendCount(reason sendwait.Reason, topic string, ended events) []sendwait.SendCount {
	subject := waits.Subject{Kind: reason.Kind(), Topic: topic, Name: "reader"}
	return []sendwait.SendCount{{Subject: subject, Ended: ended.distribution()}}
}

func TestSendWaits_ReplaceTheDeliveriesThatTheyProlong(t *testing.T) {
	for reason := range sendwait.Reasons {
		r := diagnoseSends(nil, sendCount(reason, "orders", events{time.Second: 600}))
		rule, known := sendRules[reason.Kind()]
		if !known || r.Delivery.Count != 1000 || r.Delivery.P50Ms < 800 || len(r.Waits) != 1 ||
			r.Cause != CauseNone || !strings.Contains(r.Summary, rule.reason) || r.Remedy != rule.remedy {
			t.Errorf("%s: got %+v", reason.Kind(), r)
		}
	}
}

func TestSendWaits_HideNoSlowDelivery(t *testing.T) {
	c := healthyCluster(1)
	c[0].After.Delivery = events{900 * ms: 1000}.distribution()
	c[0].Before.Waits = &WaitCounters{}
	c[0].After.Waits = &WaitCounters{Sends: sendCount(sendwait.Batching, "orders", events{30 * ms: 1000})}
	if r := Diagnose("", watched, DefaultTarget, c); r.Cause != CauseUnknown || r.Delivery.P99Ms < 800 {
		t.Errorf("got %+v", r)
	}
}

func TestSendWaits_AreListedOnlyIfSlowDuringTheMeasurement(t *testing.T) {
	slow, quick := events{time.Second: 600}, events{2 * ms: 600}
	unsent := func(sightings uint64) []sendwait.SendCount {
		list := sendCount(sendwait.Batching, "orders", nil)
		list[0].Sightings, list[0].UnsentUs, list[0].UnsentCount = sightings, 9e6, 5
		return list
	}
	for name, c := range map[string]struct {
		before, after []sendwait.SendCount
		waits         int
	}{
		"quick":               {nil, sendCount(sendwait.Batching, "orders", quick), 0},
		"earlier":             {sendCount(sendwait.Quota, "orders", slow), sendCount(sendwait.Quota, "orders", slow), 0},
		"unsent earlier":      {unsent(3), unsent(3), 0},
		"still unsent":        {unsent(3), unsent(4), 1},
		"a native connection": {nil, sendCount(sendwait.Connection, "", slow), 1},
	} {
		if r := diagnoseSends(c.before, c.after); len(r.Waits) != c.waits || r.Delivery.P99Ms > 3 {
			t.Errorf("%s: got %+v", name, r)
		}
	}
}

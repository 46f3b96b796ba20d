package delivery

import (
	"reflect"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/protocol"
)

// A follower reports the same statistics of a group as the leader, as far as they are committed.
func TestStandbyStats_MatchThoseOfTheLeader(t *testing.T) {
	r := newRig(t, 2, nil)
	cl, _ := r.subscribe(rigGroup, true, func(s *Subscription) { s.WindowMessages = 6 })
	r.publish(0, values(5)...)
	r.publish(1, values(5)...)
	ms := cl.want(6)
	r.commit()
	for i := range 3 {
		cl.ack(&ms[i], 0)
	}
	cl.nack(&ms[3], protocol.NackReject)
	r.turn()
	r.commit()
	picture := func(take func(*GroupStats)) GroupStats {
		g := GroupStats{ID: rigGroup, TopicID: rigTopic, Parts: make([]GroupPartitionStats, 2)}
		take(&g)
		return g
	}
	led, stoodBy := picture(r.s.FillGroupStats), picture(r.s.FillFollowerGroupStats)
	if led.Acknowledged != 3 || led.Published != 10 || led.InFlight == 0 {
		t.Fatalf("%+v", led)
	}
	led.LagMeasured = false // only the leader measures the lag in time
	if !reflect.DeepEqual(led, stoodBy) {
		t.Errorf("leading:     %+v\nstanding by: %+v", led, stoodBy)
	}
	// A follower does not report new messages to its cursors.
	r.d.parts.get(rigTopic, 0).Last += 7
	late := picture(r.s.FillFollowerGroupStats)
	if late.Published != led.Published+7 || late.Waiting != led.Waiting+7 || late.Parts[0].Lag != led.Parts[0].Lag+7 {
		t.Errorf("with seven messages more: %+v, before: %+v", late, stoodBy)
	}
	if late.Published != late.Acknowledged+late.Dropped+late.InFlight+late.Waiting {
		t.Errorf("it does not add up: %+v", late)
	}
}

// A redrive acknowledges dead letters in any order, so only the ranges show which ones remain.
func TestStats_NameTheMessagesThatAreNotDone(t *testing.T) {
	r := newRig(t, 2, nil)
	cl, _ := r.subscribe(rigGroup, true, func(s *Subscription) { s.WindowMessages = 5 })
	r.publish(0, values(8)...)
	ms := cl.want(5)
	r.commit()
	for _, i := range []int{0, 2, 3} {
		cl.ack(&ms[i], 0)
	}
	r.turn()
	r.commit()
	for name, take := range map[string]func(*GroupStats){"leading": r.s.FillGroupStats, "standing by": r.s.FillFollowerGroupStats} {
		g := GroupStats{ID: rigGroup, TopicID: rigTopic, Parts: make([]GroupPartitionStats, 2)}
		take(&g)
		r.s.AddUnfinishedRanges(&g)
		if p := g.Parts[0]; p.AckFloor != 1 || p.LastSeq != 8 || !slices.Equal(p.Unsettled, []ledger.Range{{First: 2, Last: 2}, {First: 5, Last: 8}}) {
			t.Errorf("%s: %+v", name, p)
		}
		if p := g.Parts[1]; p.LastSeq != 0 || p.Unsettled != nil {
			t.Errorf("%s, of a partition without messages: %+v", name, p)
		}
	}
}

package waitwatch

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/internal/waits"
	"github.com/mortarmq/mortarmq/internal/waits/sendwait"
)

func TestExcuseHeldConsumers_OnlyForTheirOwnWait(t *testing.T) {
	groups := []stat.KafkaGroup{
		{Group: "batches", Members: []stat.KafkaMember{{ClientID: "batcher"}}},
		{Group: "slow", Members: []stat.KafkaMember{{ClientID: "other"}}},
	}
	unsent := []sendwait.SendCount{{Subject: waits.Subject{Topic: "orders", Name: "batcher"}, UnsentUs: 2e6}}
	for _, c := range []struct {
		kind         waits.Kind
		topic, group string
		waited       time.Duration
		excused      bool
	}{
		{"consumers", "orders", "batches", 2 * time.Second, true},
		{"consumers", "orders", "batches", 9 * time.Second, false},
		{"consumers", "orders", "slow", 2 * time.Second, false},
		{"consumers", "events", "batches", 2 * time.Second, false},
		{"rebalancing", "orders", "batches", 2 * time.Second, false},
	} {
		held := waits.Held{Subject: waits.Subject{Kind: c.kind, Topic: c.topic, Group: c.group}, Overdue: c.waited}
		if kept := excuseHeldConsumers([]waits.Held{held}, groups, unsent); (len(kept) == 0) != c.excused {
			t.Errorf("%+v: kept %+v", c, kept)
		}
	}
}

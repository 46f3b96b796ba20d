package waitwatch

import (
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/internal/waits"
	"github.com/mortarmq/mortarmq/internal/waits/sendwait"
	"github.com/mortarmq/mortarmq/protocol"
)

// excuseHeldConsumers removes the waits that blame the members of a Kafka group for messages which the broker had not
// yet sent to them. held has waits of groups.
func excuseHeldConsumers(held []waits.Held, groups []stat.KafkaGroup, unsent []sendwait.SendCount) []waits.Held {
	if len(unsent) == 0 {
		return held
	}
	members := make(map[string][]stat.KafkaMember, len(groups))
	for _, g := range groups {
		members[g.Group] = g.Members
	}
	return slices.DeleteFunc(held, func(h waits.Held) bool {
		if h.Kind != stat.CauseConsumers.Wait {
			return false
		}
		var longest time.Duration
		for i := range unsent {
			if c := &unsent[i]; c.Topic == h.Topic && mayBelongTo(c.Name, members[h.Group]) {
				longest = max(longest, c.Longest())
			}
		}
		return longest > 0 && h.Overdue <= commitSlack+longest
	})
}

// mayBelongTo reports whether a client may be one of a group's consumers. Those that assign partitions themselves are
// not listed as members.
func mayBelongTo(client string, members []stat.KafkaMember) bool {
	return len(members) == 0 || slices.ContainsFunc(members, func(m stat.KafkaMember) bool {
		return protocol.CleanClientName(m.ClientID) == client
	})
}

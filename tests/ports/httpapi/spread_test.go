package httpapi

import (
	"net/http"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// startSpread starts two replica groups with the topic orders, whose partitions 0 and 1 are in g0 and partition 2 in g1.
func startSpread(t *testing.T) harness.Groups {
	t.Helper()
	users := authFile(t, map[string]grants{"root": allGrants, "clerk": {"publish": {"orders"}}, "guest": {"publish": {"other"}}})
	groups := site.Start(t, site.Options{Groups: 2, Admin: asRoot, Config: site.Config{"auth_file": users}}).Routes()
	_, err := groups.Spread(t.Context(), "orders", 2, 1)
	check(t, err)
	return groups
}

func TestAPI_CoversASpreadTopicAndNamesAnUnreachableGroup(t *testing.T) {
	t.Parallel()
	groups := startSpread(t)
	api := callerOf(t, groups[0].Broker, "root")
	const group = "topics/orders/groups/billing"
	api.ok("PUT "+group, "", "result=created")
	api.ok("POST topics/orders/messages", `{"partition":1,"messages":[{"value":"a"}]}`, "messages.0.partition=1")
	api.ok("POST topics/orders/messages", `{"partition":2,"messages":[{"value":"b"},{"value":"c"}]}`, "messages.1.partition=2", "messages.1.sequence=2")

	api.eventually("GET topics", "total=1", "topics.0.partitions=3", "topics.0.stored=3", "topics.0.placement.1.first_partition=2", "unreachable=")
	api.eventually("GET topics/orders", "partition_stats.2.replica_group=g1", "partition_stats.2.last_seq=2")
	api.eventually("GET groups", "total=1", "groups.0.due=3", "groups.0.lag=2")
	api.eventually("GET "+group, "partitions.#=3", "partitions.2.lag=2")
	api.ok("GET topics/orders/partitions/2/messages", "", "messages.1.value=c")

	for range 3 {
		r := api.eventually("POST "+group+"/receive?lease_ms=600000", "messages.#=1")
		api.ok("POST "+group+"/nack?then=dead-letter", r.receipt())
	}
	api.eventually("GET dead-letters/billing?limit=2", "open=3", "dead_letters.0.replica_group=g0", "dead_letters.1.partition=2", "next=2", "next_replica_group=g1")
	api.eventually("GET dead-letters/billing?from=2&from_replica_group=g1", "dead_letters.#=1", "dead_letters.0.sequence=2", "next=")
	api.eventually("GET topics?contains=$dlq.", "total=1", "topics.0.stored=3")
	api.refused("POST dead-letters/billing/redrive?sequence=1", "", http.StatusConflict, "ambiguous")
	api.eventually("POST dead-letters/billing/redrive?dry_run=true", "redriven=3")
	api.eventually("POST dead-letters/billing/redrive?sequence=1&replica_group=g1", "redriven=1")
	api.eventually("GET topics/orders", "partition_stats.2.last_seq=3")

	groups[1].Kill()
	api.eventually("GET "+group, "partitions.#=2", "unreachable.0.replica_group=g1")
}

func TestStats_ShowOnlyWhatTheUserMayDescribe(t *testing.T) {
	t.Parallel()
	groups := startSpread(t)
	_, err := groups.Spread(t.Context(), "salaries", 1, 1)
	check(t, err)
	callerOf(t, groups[0].Broker, "root").ok("PUT topics/orders/groups/auditors", "")
	callerOf(t, groups[0].Broker, "clerk").eventually("GET topics", "total=1", "topics.0.name=orders", "topics.0.partitions=3")

	for token, all := range map[string]bool{"root": true, "clerk": false} {
		c, err := harness.DialRoutes(groups[1].Addr(), token)
		check(t, err)
		defer c.Close()
		report, err := c.Request(protocol.OpStats, (&protocol.Stats{Routes: true}).AppendFrame(nil))
		check(t, err)
		if text := string(report); !strings.Contains(text, "orders") || strings.Contains(text, "salaries") != all || strings.Contains(text, "auditors") != all {
			t.Errorf("%s got %s", token, text)
		}
	}

	for token, topics := range map[string]map[string]bool{
		"guest": {"": false, "orders": false, "other": false, "$dlq.auditors": false},
		"clerk": {"": true, "orders": true, "salaries": false},
		"root":  {"$dlq.auditors": true},
	} {
		c, err := harness.DialRoutes(groups[1].Addr(), token)
		check(t, err)
		defer c.Close()
		for topic, want := range topics {
			report, err := c.Request(protocol.OpStats, (&protocol.Stats{Topic: topic, Routes: true}).AppendFrame(nil))
			check(t, err)
			if strings.Contains(string(report), groups[0].Addr()) != want {
				t.Errorf("%s asked for %q and got %s", token, topic, report)
			}
		}
	}
}

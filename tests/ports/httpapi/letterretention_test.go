package httpapi

import (
	"regexp"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestDeadLetters_HaveNoRetentionUnlessOneIsSet(t *testing.T) {
	t.Parallel()
	for wantMs, config := range map[string]site.Config{"": {}, "259200000": {"dlq_retention_ms": "3d"}} {
		api := callerOf(t, start(t, config), "")
		api.ok("PUT topics/t", `{"partitions":1}`)
		api.ok("PUT topics/t/groups/g", `{}`)
		api.ok("POST topics/t/messages", jobs(1))
		received := api.eventually("POST topics/t/groups/g/receive?lease_ms=600000", "messages.#=1")
		api.ok("POST topics/t/groups/g/nack?then=dead-letter", received.receipt())
		api.eventually("GET topics/$dlq.g", "messages=1", "retention_ms="+wantMs)

		// The alert reads this series. Among totals it has no label, so the name of a topic could not stand in for it.
		for query, labels := range map[string]string{"": `{topic="$dlq.g"}`, "?scope=totals": ""} {
			series := regexp.MustCompile(`(?m)^mortarmq_dead_letter_disk_bytes(\S*) `)
			found := series.FindAllStringSubmatch(api.ok("GET /metrics"+query, "").body, -1)
			if len(found) != 1 || found[0][1] != labels {
				t.Errorf("/metrics%s has the series %q", query, found)
			}
		}
	}
}

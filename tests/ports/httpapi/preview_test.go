package httpapi

import (
	"net/http"
	"testing"
)

func TestDryRun_ReportsTheEffectAndChangesNothing(t *testing.T) {
	t.Parallel()
	api := callerOf(t, startWithKafka(t, nil), "")
	api.ok("PUT topics/t", `{"partitions":1}`)
	api.ok("PUT topics/t/groups/g", `{"settings":{"shared":true}}`)
	api.ok("POST topics/t/messages", `{"messages":[{"value":"later","delay_ms":86400000}]}`)
	api.ok("POST topics/t/messages", `{"messages":[{"value":"bad"}]}`)
	received := api.eventually("POST topics/t/groups/g/receive?lease_ms=600000", "messages.#=1")
	api.ok("POST topics/t/groups/g/nack?then=dead-letter", received.receipt())
	api.eventually("GET topics/$dlq.g", "open_dead_letters=1")
	api.eventually("GET topics/t/groups/g", "dlq=1")
	api.ok("POST topics/t/kafka-groups/k/reset", `{"to":"earliest","create":true}`)

	api.ok("POST topics/t/groups/g/reset", `{"to":"earliest","dry_run":true}`, "effect.groups.0.replayed=1")
	api.ok("POST topics/t/kafka-groups/k/reset", `{"to":"latest","dry_run":true}`, "effect.groups.0.skipped=2")
	api.ok("POST topics/t/purge", `{"dry_run":true}`, "messages=2", "effect.groups.1.kafka=true")
	api.ok("DELETE topics/t?dry_run", "", "result=dry_run", "effect.messages=2", "effect.delayed=1")
	api.ok("DELETE topics/t/groups/g?dry_run", "", "effect.groups.0.skipped=1", "effect.groups.0.delayed=1")
	api.ok("DELETE kafka-groups/k?dry_run", "", "effect.groups.0.skipped=2")
	api.ok("DELETE topics/t/kafka-groups/k?dry_run", "", "effect.groups.0.skipped=2")
	api.ok("PATCH topics/t?dry_run", `{"settings":{"retention_ms":3600000}}`, "result=dry_run", "effect.messages=0")
	api.ok("PATCH topics/t?dry_run", `{"settings":{"durability":"memory"}}`, "effect.risky=true")
	api.ok("PATCH topics/t?dry_run", `{"settings":{"index":true}}`, "effect.risky=")
	api.ok("PATCH topics/$dlq.g?dry_run", `{"settings":{"retention_ms":3153600000000}}`, "effect.risky=") // forever
	api.ok("PUT topics/prices", `{"partitions":1}`)
	api.ok("PATCH topics/prices?dry_run", `{"settings":{"compact":true}}`, "effect.risky=true", "effect.compacts=true")
	api.ok("PATCH topics/t/groups/g?dry_run", `{"settings":{"tags":["a"]}}`, "result=dry_run", "effect.risky=true",
		"effect.groups.0.skipped=1", "effect.groups.0.delayed=1",
		`effect.summary.0=Group "g" will skip messages with other tags.`)
	api.ok("PATCH topics/t/groups/g?dry_run", `{"settings":{"lease_ms":60000}}`, "result=dry_run", "effect.risky=")
	api.refused("PATCH topics/t/groups/g?dry_run", `{"settings":{"lease_ms":1}}`, http.StatusUnprocessableEntity, "lease_ms")
	api.refused("PATCH topics/t/groups/none?dry_run", `{"settings":{}}`, http.StatusNotFound, "none")
	api.refused("DELETE topics/none?dry_run", "", http.StatusNotFound, "none")
	for _, request := range []string{"POST topics/t/purge?dry_run=true", "POST topics/t/purge?dryRun=true"} {
		api.refused(request, "", http.StatusUnprocessableEntity, "true in the JSON body")
	}
	api.refused("POST topics/t/groups/g/reset?dry_run", `{"to":"latest"}`, http.StatusUnprocessableEntity, "in the JSON body")
	api.refused("PATCH topics/t", `{"settings":{},"dry_run":true}`, http.StatusUnprocessableEntity, "query parameter dry_run")
	api.refused("PUT topics/new?dry_run", `{}`, http.StatusUnprocessableEntity, "has no dry run")
	api.ok("GET topics/t", "", "stored=2", "retention_ms=")
	api.ok("GET topics/t/groups/g", "", "waiting=1", "settings.tags=")
	api.ok("GET topics/t/partitions/0/messages/1/trace", "", "kafka_groups.0=k")

	api.ok("POST dead-letters/g/redrive", "", "redriven=1")
	api.ok("GET topics?contains=dlq", "", "topics.0.open_dead_letters=0")
	api.ok("GET groups", "", "total=1", "groups.0.group=g")
	api.refused("DELETE topics/$dlq.g/groups/mortarmq.redrive", "", http.StatusConflict, "redriven again")

	// Purged messages are neither skipped nor received again.
	api.ok("POST topics/t/partitions/0/purge", `{"before":2}`, "messages=1")
	api.ok("POST topics/t/kafka-groups/k/reset", `{"to":"earliest","dry_run":true}`,
		"moves.0.to=1", "effect.groups.0.skipped=0")
}

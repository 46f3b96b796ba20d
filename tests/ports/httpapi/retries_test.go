package httpapi

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
)

func TestAPI_ListsRetriesAndDeadLettersWaitingMessagesOfASpreadTopic(t *testing.T) {
	t.Parallel()
	groups := startSpread(t)
	api := callerOf(t, groups[0].Broker, "root")
	const group, conflict, invalid = "topics/orders/groups/billing", http.StatusConflict, http.StatusUnprocessableEntity
	api.ok("PUT "+group, `{"settings":{"shared":true}}`)
	for _, partition := range []int{1, 2, 2} {
		api.ok("POST topics/orders/messages", fmt.Sprintf(`{"partition":%d,"messages":[{"value":"x"}]}`, partition))
		r := api.eventually("POST "+group+"/receive?lease_ms=600000", "messages.#=1")
		api.ok("POST "+group+"/nack?delay_ms=3600000", strings.Replace(r.receipt(), "{", `{"error":"declined",`, 1))
	}
	api.eventually("GET "+group+"/retries?limit=2", "total=3", "retries.#=2", "retries.0.partition=1",
		"retries.1.partition=2", "retries.1.error=declined", "next_partition=2", "next=2")
	api.ok("GET "+group+"/retries?from_partition=2&from=2", "", "total=3", "retries.#=1",
		"retries.0.sequence=2", "next=")
	api.ok("GET "+group+"/retries?partition=0", "", "total=0", "retries.#=0")

	const one = `{"partition":2,"sequence":1}`
	api.ok("POST "+group+"/retry", `{"all":true,"dry_run":true}`, "messages=3")
	api.ok("POST "+group+"/retry", one, "messages=1")
	api.eventually("POST "+group+"/receive?lease_ms=600000", "messages.0.partition=2", "messages.0.attempt=2")
	api.refused("POST "+group+"/dead-letter", one, conflict, "MESSAGE_IN_FLIGHT")
	api.ok("POST "+group+"/dead-letter", `{"all":true}`, "messages=2", "in_flight=1", "taken=")
	api.ok("POST "+group+"/dead-letter", `{"partition":2,"sequence":1,"force":true}`, "messages=1", "taken=1")
	api.eventually("GET dead-letters/billing", "open=3", "dead_letters.0.reason=rejected",
		"dead_letters.0.by_operator=true")

	api.refused("POST "+group+"/retry", one, conflict, "MESSAGE_NOT_RETRYING")
	api.refused("POST "+group+"/retry", `{}`, invalid, "either")
	api.refused("POST "+group+"/retry", `{"sequence":1}`, invalid, "needs partition")
	api.refused("POST "+group+"/dead-letter", `{"all":true,"force":true}`, invalid, "one message")
	api.refused("POST "+group+"/retry", `{"all":true,"partition":3}`, http.StatusNotFound, "UNKNOWN_PARTITION")
	for _, action := range []string{"/retry", "/dead-letter"} {
		api.refused("POST "+group+action, `{"all":true,"partition":null}`, invalid, "partition is null")
	}
	api.refused("POST topics/orders/groups/nobody/retry", `{"all":true}`, http.StatusNotFound, "UNKNOWN_GROUP")
}

package httpapi

import (
	"net/http"
	"testing"
)

func TestAPI_AddsPartitionsAndPurgesOne(t *testing.T) {
	t.Parallel()
	api := callerOf(t, start(t, map[string]any{"auth_file": authFile(t, users)}), "root")
	const grow, purge = "POST topics/orders/partitions", "POST topics/orders/partitions/2/purge"
	api.refused(grow, `{"count":3}`, http.StatusNotFound, "orders")
	api.ok("PUT topics/orders", `{"partitions":1}`)
	api.ok("PUT topics/orders/groups/billing", "")
	// The API keeps a producer and a consumer from before the change.
	api.ok("POST topics/orders/messages", `{"messages":[{"value":"old"}]}`)
	r := api.eventually("POST topics/orders/groups/billing/receive", "messages.0.value=old")
	api.ok("POST topics/orders/groups/billing/ack", r.receipt())
	api.refused(purge, `{"all":true}`, http.StatusNotFound, "partitions 0 to 0")

	api.refused(grow, `{"count":null}`, http.StatusUnprocessableEntity, "count")
	api.refused(grow, `{"count":3,"dry_run":null}`, http.StatusUnprocessableEntity, "dry_run is null")
	api.ok(grow, `{"count":3,"dry_run":true}`, "added=2")
	api.ok(grow, `{"count":3}`, "added=2")
	api.ok(grow, `{"count":3}`, "added=0")
	api.refused(grow, `{"count":2}`, http.StatusUnprocessableEntity, "cannot be removed")
	api.ok("POST topics/orders/messages", `{"partition":2,"messages":[{"value":"a"},{"value":"b"},{"value":"c"}]}`)

	api.refused(purge, `{"before":5}`, http.StatusUnprocessableEntity, "beyond its end")
	api.refused(purge, `{"before":18446744073709551615}`, http.StatusUnprocessableEntity, "beyond its end")
	for _, body := range []string{`{}`, `{"before":null}`, `{"all":null}`, `{"all":false}`, `{"all":true,"before":2}`} {
		api.refused(purge, body, http.StatusUnprocessableEntity, "give either before")
	}
	api.refused(purge, "", http.StatusBadRequest, "body")
	api.refused(purge, "null", http.StatusUnprocessableEntity, "body")
	api.refused(purge, `{"all":true,"dry_run":null}`, http.StatusUnprocessableEntity, "dry_run is null")
	api.ok(purge, `{"all":true,"dry_run":true}`, "messages=3", "start=4")
	api.ok(purge, `{"before":3}`, "messages=2", "start=3")
	api.ok("GET topics/orders/partitions/2/messages", "", "messages.#=1", "messages.0.value=c")
	api.eventually("POST topics/orders/groups/billing/receive", "messages.0.partition=2")
	api.ok(purge, `{"all":true}`, "messages=1", "start=4")

	const purgeAll = "POST topics/orders/purge"
	api.ok("POST topics/orders/messages", `{"partition":1,"messages":[{"value":"d"},{"value":"e"}]}`)
	api.refused("POST topics/missing/purge", `{}`, http.StatusNotFound, "missing")
	api.refused(purgeAll, "", http.StatusBadRequest, "body")
	api.refused(purgeAll, `{"dryrun":true}`, http.StatusUnprocessableEntity, "dryrun")
	api.ok(purgeAll, `{"dry_run":true}`, "messages=3")
	api.ok(purgeAll, `{}`, "messages=3")
	api.ok("GET topics/orders/messages", "", "messages.#=0")
}

func TestAPI_SpreadTopicsRefuseGrowthAndBounds(t *testing.T) {
	t.Parallel()
	for _, g := range startSpread(t) {
		api := callerOf(t, g.Broker, "root")
		api.refused("POST topics/orders/partitions", `{"count":9}`, http.StatusUnprocessableEntity, "mortarctl")
		api.refused("POST topics/orders/partitions/0/purge", `{"all":true}`, http.StatusUnprocessableEntity, "purged whole")
		api.ok("POST topics/orders/messages", `{"partition":0,"messages":[{"value":"a"}]}`)
		api.ok("POST topics/orders/messages", `{"partition":2,"messages":[{"value":"b"}]}`)
		api.ok("POST topics/orders/purge", `{}`, "messages=2")
	}
}

func TestAPI_GrowthIsRefusedWhileKeysAreInUse(t *testing.T) {
	t.Parallel()
	api := callerOf(t, start(t, map[string]any{}), "")
	const grow = "POST topics/t/partitions"
	api.ok("PUT topics/t", `{"partitions":1,"settings":{"compact":true}}`)
	api.ok("PUT topics/t/groups/g", `{"settings":{"ordered":true}}`)
	api.ok("POST topics/t/messages", `{"messages":[{"key":"k","value":"v"}]}`)
	api.refused(grow, `{"count":2,"force":true}`, http.StatusConflict, "has unfinished messages")
	api.ok("POST topics/t/groups/g/ack", api.eventually("POST topics/t/groups/g/receive", "messages.#=1").receipt())
	api.refused(grow, `{"count":2}`, http.StatusConflict, "it is compacted")
	api.ok(grow, `{"count":2,"force":true}`, "added=1")
}

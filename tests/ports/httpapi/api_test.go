package httpapi

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// messageLife takes one message from its publish through a failure and a redrive to its acknowledgement.
func messageLife(c caller) {
	c.t.Helper()
	const group = "topics/orders/groups/billing"
	c.ok("PUT topics/orders", `{"partitions":1,"settings":{"index":true}}`, "result=created")
	c.ok("PUT topics/orders", "", "result=existed")
	c.ok("PUT "+group, `{"settings":{"max_attempts":2}}`, "result=created")
	c.ok("POST topics/orders/messages", `{"messages":[{"key":"order-7","value_base64":"/wA=","id":"a","tag":"new","headers":[{"name":"h","value":"<b>"}]}]}`,
		"messages.0.partition=0", "messages.0.sequence=1")
	content := []string{"messages.#=1", "messages.0.key=order-7", "messages.0.value_base64=/wA=", "messages.0.tag=new", "messages.0.headers.0.value=<b>"}
	c.ok("GET topics/orders/partitions/0/messages", "", append(content, "next=2", "last=1")...)
	c.ok("GET topics/orders/find?key=order-7", "", append(content, "indexed=true")...)
	c.ok("GET topics/orders/find?id=other", "", "messages.#=0")

	abandoned := c.ok("POST "+group+"/receive?wait_ms=30000&lease_ms=100", "", append(content, "messages.0.attempt=1")...)
	second := c.ok("POST "+group+"/receive?wait_ms=30000", "", "messages.0.attempt=2")
	c.refused("POST "+group+"/ack", abandoned.receipt(), http.StatusConflict, "expired")
	const trace = "GET topics/orders/partitions/0/messages/1/trace"
	c.ok(trace, "", "groups.0.group=billing", "groups.0.state=in-flight")
	c.ok("POST "+group+"/nack?then=dead-letter", second.receipt(), "count=1")
	c.eventually(trace, "groups.0.state=dead-lettered")
	c.eventually("GET dead-letters/billing", "open=1", "dead_letters.0.reason=rejected", "dead_letters.0.key=order-7", "dead_letters.0.state=open")

	c.ok("POST dead-letters/billing/redrive?dry_run=true", "", "redriven=1")
	c.ok("POST dead-letters/billing/redrive?key=other", "", "redriven=0", "left=1")
	c.ok("POST dead-letters/billing/redrive?sequence=1", "", "redriven=1", "failed=0")
	c.eventually("GET dead-letters/billing", "open=0", "dead_letters.0.state=redriven")
	again := c.ok("POST "+group+"/receive?wait_ms=30000", "", append(content, "messages.0.sequence=2", "messages.0.redriven=true")...)
	c.ok("POST "+group+"/ack", again.receipt(), "count=1")
	c.eventually("GET "+group, "acknowledged=1", "dlq=1", "due=0")

	c.ok("PATCH "+group, `{"settings":{"paused":true}}`)
	c.eventually("GET "+group, "settings.paused=true", "settings.max_attempts=2")
	c.ok("POST "+group+"/reset", `{"to":"earliest","dry_run":true,"force":true}`, "moves.0.from=2", "moves.0.to=0")
	c.ok("GET "+group, "", "due=0")
	c.ok("POST "+group+"/reset", `{"to":"2","force":true}`, "moves.0.to=1")
	c.eventually("GET "+group, "due=1")
	c.ok("DELETE "+group, "")
	c.ok("DELETE topics/orders", "")
	c.eventually("GET topics?contains=orders", "total=0")
}

func TestAPI_MessageLife(t *testing.T) {
	t.Parallel()
	messageLife(callerOf(t, start(t, map[string]any{}), ""))
}

func TestAPI_FollowerForwardsAndSurvivesFailover(t *testing.T) {
	t.Parallel()
	config := site.Config{"auth_file": authFile(t, map[string]grants{"root": allGrants})}
	cluster := site.Start(t, site.Options{Nodes: 3, Config: config})
	leader := cluster.Leader()
	c := callerOf(t, cluster.Node((leader+1)%3), "root")
	c.eventually("GET cluster", "stale=true", "leader_id="+strconv.Itoa(leader), "nodes.#=3")
	messageLife(c)

	cluster.Node(leader).Kill()
	cluster.Leader((leader+1)%3, (leader+2)%3)
	c.ok("PUT topics/after", `{"partitions":1}`)
	c.ok("POST topics/after/messages", `{"messages":[{"value":"x"}]}`, "messages.0.sequence=1")
	c.eventually("GET cluster", fmt.Sprintf("nodes.%d.reachable=false", leader))
}

func TestAPI_ListsArePagedByName(t *testing.T) {
	t.Parallel()
	c := callerOf(t, start(t, map[string]any{}), "")
	for _, name := range []string{"e", "a", "d%2F", "c", "b"} {
		name += "x"
		c.ok("PUT topics/"+name, `{"partitions":1}`)
		c.ok("PUT topics/"+name+"/groups/g", "")
	}
	c.ok("GET topics?offset=2&limit=2", "", "total=5", "topics.#=2", "topics.0.name=cx", "topics.1.name=d/x")
	c.ok("GET topics?offset=9", "", "total=5", "topics.#=0")
	c.ok("GET groups?contains=ex", "", "total=1", "groups.0.topic=ex")
	c.ok("GET groups?topic=bx", "", "total=1", "groups.0.topic=bx")
	c.ok("GET topics/d%2Fx", "", "name=d/x")
}

func TestAPI_RefusesBadInputAndStoresNothing(t *testing.T) {
	t.Parallel()
	c := callerOf(t, start(t, map[string]any{}), "")
	c.ok("PUT topics/t", `{"partitions":1}`)
	c.ok("PUT topics/t/groups/g", "")
	const publish, good = "POST topics/t/messages", `{"messages":[{"value":"good"},`
	for _, bad := range []struct {
		request, body string
		status        int
		text          string
	}{
		{publish, good, 400, "JSON"},
		{publish, good + `{}]}`, 422, "message 2 has no"},
		{publish, good + `{"valeu":"x"}]}`, 422, "valeu"},
		{publish, good + `{"value_base64":"!"}]}`, 422, "value_base64"},
		{publish, good + `{"value":"\ud800"}]}`, 422, "Unicode"},
		{publish, good + `{"value":"x","key":"` + strings.Repeat("k", 256) + `"}]}`, 422, "key"},
		{publish, good + `{"value":"x","tag":"` + strings.Repeat("k", 256) + `"}]}`, 422, "message 2"},
		{publish, good + `{"value":"x","delay_ms":-1}]}`, 422, "delay_ms"},
		{publish, good + `{"value":"` + strings.Repeat("v", 4<<20) + `"}]}`, 413, "limit"},
		{publish, `{"partition":1,"messages":[{"value":"x"}]}`, 404, "UNKNOWN_PARTITION"},
		{"POST topics/missing/messages", `{"messages":[{"value":"x"}]}`, 404, "UNKNOWN_TOPIC"},
		{"PUT topics/t", `{"partitions":2}`, 409, "TOPIC_EXISTS_MISMATCH"},
		{"PUT topics/a%20b", "", 422, "INVALID_TOPIC"},
		{"PATCH topics/t", `{"settings":{"retention":1}}`, 422, "unknown key"},
		{"GET topics?limit=1001", "", 422, "limit"},
		{"GET topics/t/find", "", 422, "key"},
		{"GET topics/t/find?key=k&since=2026-01-31", "", 422, "zone"},
		{"GET topics/t/partitions/0/messages/9/trace", "", 404, ""},
		{"POST topics/t/groups/g/reset", `{"to":"1766570400"}`, 422, "no partition has reached"},
		{"POST dead-letters/g/redrive?dryrun=true", "", 422, "dryrun"},
		{"POST dead-letters/g/redrive", `{"dry_run":true}`, 400, "takes no body"},
		{publish, `{"messages":[` + strings.Repeat("1,", 1_000_000) + `1]}`, 413, "JSON values"},
		{"DELETE topics/t/groups/missing", "", 404, "UNKNOWN_GROUP"},
		{"GET nothing", "", 404, "openapi.json"},
	} {
		c.refused(bad.request, bad.body, bad.status, bad.text)
	}
	c.ok("GET topics/t", "", "stored=0")
}

func TestAPI_ReceiptOutlastsTheGroupsLease(t *testing.T) {
	t.Parallel()
	c := callerOf(t, start(t, map[string]any{}), "")
	c.ok("PUT topics/t", `{"partitions":1}`)
	c.ok("PUT topics/t/groups/g", `{"settings":{"lease_ms":2500}}`)
	c.ok("POST topics/t/messages", `{"messages":[{"value":"x"}]}`)
	got := c.ok("POST topics/t/groups/g/receive?wait_ms=30000&lease_ms=600000", "", "messages.#=1")
	c.ok("POST topics/t/groups/g/receive?wait_ms=4000", "", "messages.#=0")
	c.ok("POST topics/t/groups/g/ack", got.receipt(), "count=1")
}

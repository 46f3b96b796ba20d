package httpapi

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func withError(r reply, text string) string {
	return fmt.Sprintf(`{"receipts":[%q],"error":%q}`, r.get("messages.0.receipt"), text)
}

func TestAPI_ExtendReplacesTheLease(t *testing.T) {
	t.Parallel()
	const group = "topics/t/groups/g"
	c := callerOf(t, start(t, map[string]any{}), "")
	c.ok("PUT topics/t", `{"partitions":1}`)
	c.ok("PUT "+group, `{"settings":{"shared":true,"ordered":true,"max_age_ms":3600000}}`)
	c.ok("PUT "+group, `{"settings":{"shared":true,"ordered":true,"retry":"exponential",`+
		`"retry_delays_ms":[1000,2000,4000,8000,16000,30000]}}`, "result=existed")
	c.ok("POST topics/t/messages", jobs(2))
	long := c.ok("POST "+group+"/receive?wait_ms=30000&lease_ms=3000", "", "messages.0.sequence=1")
	c.ok("POST "+group+"/extend?lease_ms=600000", long.receipt(), "count=1")
	short := c.ok("POST "+group+"/receive?wait_ms=30000&lease_ms=600000", "", "messages.0.sequence=2")
	c.ok("POST "+group+"/extend?lease_ms=3000", short.receipt(), "count=1")

	// The first lease would have ended before the second.
	c.ok("POST "+group+"/receive?wait_ms=30000", "", "messages.0.sequence=2", "messages.0.attempt=2")
	c.refused("POST "+group+"/extend", short.receipt(), http.StatusConflict, "1 of 1 receipts")
	c.ok("POST "+group+"/ack", long.receipt(), "count=1")
}

func TestAPI_ANackHasADelayAndAReason(t *testing.T) {
	t.Parallel()
	const group, receive = "topics/t/groups/g", "POST topics/t/groups/g/receive?wait_ms=30000&lease_ms=600000"
	c := callerOf(t, start(t, map[string]any{}), "")
	c.ok("PUT topics/t", `{"partitions":1}`)
	c.ok("PUT "+group, `{"settings":{"shared":true,"max_attempts":2,"retry":[86400000]}}`)
	c.ok("PUT topics/t/groups/other", `{}`)
	c.ok("POST topics/t/messages", jobs(1))
	got := c.ok(receive, "")
	c.refused("POST "+group+"/nack?then=dead-letter&delay_ms=5", got.receipt(), http.StatusUnprocessableEntity, "delay_ms")
	c.ok("POST "+group+"/nack?delay_ms=50", withError(got, "<b>"+strings.Repeat("é", 600)), "count=1")
	text := "<b>" + strings.Repeat("é", 510)
	c.ok("POST "+group+"/nack", c.ok(receive, "", "messages.0.attempt=2").receipt())

	c.eventually("GET dead-letters/g", "dead_letters.0.error="+text, "dead_letters.0.value=x")
	c.ok("GET topics/$dlq.g/partitions/0/messages", "", "messages.0.dead_letter.value=x", "messages.0.dead_letter.error="+text)
	c.ok("POST dead-letters/g/redrive?only_this_group=true&dry_run=true", "", "redriven=1")
	c.ok("POST dead-letters/g/redrive", "", "redriven=1")
	c.eventually("GET topics/t/partitions/0/messages/1/trace?group=g", "groups.0.error="+text, "groups.0.redriven=true")
	c.ok(receive, "", "messages.0.sequence=2", "messages.0.redriven=true")
	c.ok("POST topics/t/messages", jobs(1))
	c.ok("POST topics/t/groups/other/receive?wait_ms=30000", "", "messages.0.sequence=1")
	c.ok("POST topics/t/groups/other/receive?wait_ms=30000", "", "messages.0.sequence=3")
}

func TestAPI_ReasonsAndTargetedRedrivesNeedTheirGrants(t *testing.T) {
	t.Parallel()
	all, topic := []string{"*"}, []string{"t"}
	d := start(t, map[string]any{"auth_file": authFile(t, map[string]grants{
		"root":      {"publish": all, "consume": all, "admin": all},
		"operator":  {"admin": topic},
		"publisher": {"publish": topic},
		"rescuer":   {"publish": topic, "consume": {"t", "$dlq.g"}},
	})})
	root := callerOf(t, d, "root")
	root.ok("PUT topics/t", `{"partitions":1}`)
	root.ok("PUT topics/t/groups/g", `{"settings":{"max_attempts":2,"retry":[86400000]}}`)
	root.ok("POST topics/t/messages", jobs(1))

	ctx := site.Context(t)
	dial := func(token string) *client.Client {
		c, err := client.Dial(ctx, d.ClientAddr, client.WithToken(token), client.WithLogger(nil))
		check(t, err)
		t.Cleanup(func() { c.Close() })
		return c
	}
	k, err := dial("root").NewConsumer(ctx, "t", "g", client.ConsumerOptions{})
	check(t, err)
	go k.Run(ctx, func(_ context.Context, m *client.Message) error {
		return fmt.Errorf("card %d: %w", m.Attempt, client.RetryAfter(time.Millisecond, errors.New("declined")))
	})
	const trace = "GET topics/t/partitions/0/messages/1/trace"
	root.eventually(trace, "groups.0.state=dead-lettered", "groups.0.error=card 2: declined")
	if r := callerOf(t, d, "operator").ok(trace, "", "groups.0.failures=2"); r.has("groups.0.error=card 2: declined") {
		t.Error("a user who may not read the topic sees the reason")
	}

	p, err := dial("publisher").NewProducer(ctx, "t", client.ProducerOptions{})
	check(t, err)
	only := client.Properties{Headers: []client.Header{{Name: "mortarmq-only-group", Value: []byte("g")}}}
	if _, err = p.Send(ctx, client.Record{Redriven: true, Properties: only}); !errors.Is(err, client.ErrAccessDenied) {
		t.Errorf("a publisher addressed one group: %v", err)
	}
	callerOf(t, d, "rescuer").ok("POST dead-letters/g/redrive?only_this_group=true", "", "redriven=1")
}

package httpapi

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func jobs(n int) string {
	return `{"messages":[` + strings.Repeat(`{"value":"x"},`, n-1) + `{"value":"x"}]}`
}

func TestAPI_ReceiveLeavesOtherJobsToOtherWorkers(t *testing.T) {
	t.Parallel()
	d := start(t, map[string]any{})
	c := callerOf(t, d, "")
	c.ok("PUT topics/t", `{"partitions":1}`)
	c.ok("PUT topics/t/groups/g", `{"settings":{"shared":true,"max_attempts":1}}`)
	c.ok("POST topics/t/messages", jobs(50))
	got := c.ok("POST topics/t/groups/g/receive?max=1&wait_ms=30000&lease_ms=600000", "", "messages.#=1")

	ctx := site.Context(t)
	native, err := client.Dial(ctx, d.ClientAddr)
	check(t, err)
	defer native.Close()
	k, err := native.NewConsumer(ctx, "t", "g", client.ConsumerOptions{SharedCreditCount: 100})
	check(t, err)
	for left := 49; left > 0; {
		n, err := k.Receive(ctx, make([]*client.Message, left))
		check(t, err)
		left -= n
	}
	c.ok("POST topics/t/groups/g/ack", got.receipt(), "count=1")
}

func TestAPI_ALastAttemptIsReceivedAlone(t *testing.T) {
	t.Parallel()
	c := callerOf(t, start(t, map[string]any{}), "")
	c.ok("PUT topics/t", `{"partitions":1}`)
	c.ok("PUT topics/t/groups/g", `{"settings":{"shared":true,"max_attempts":2}}`)
	c.ok("POST topics/t/messages", jobs(3))
	var receipts []string
	for range 3 {
		got := c.ok("POST topics/t/groups/g/receive?wait_ms=30000&lease_ms=600000", "", "messages.0.attempt=1")
		receipts = append(receipts, got.get("messages.0.receipt"))
	}
	c.ok("POST topics/t/groups/g/nack?then=retry-now", `{"receipts":["`+strings.Join(receipts, `","`)+`"]}`, "count=3")
	for range 3 {
		c.ok("POST topics/t/groups/g/receive?max=10&wait_ms=30000&lease_ms=600000", "", "messages.#=1", "messages.0.attempt=2")
	}
}

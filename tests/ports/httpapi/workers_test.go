package httpapi

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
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

const receiveJob = "POST topics/t/groups/g/receive?lease_ms=600000&wait_ms="

// startQueue returns a caller of a new broker, whose work queue g has n jobs.
func startQueue(t *testing.T, settings string, n int) caller {
	c := callerOf(t, start(t, map[string]any{}), "")
	c.ok("PUT topics/t", `{"partitions":1}`)
	c.ok("PUT topics/t/groups/g", `{"settings":{"shared":true`+settings+`}}`)
	c.ok("POST topics/t/messages", jobs(n))
	return c
}

func ackList(receipts ...string) string { return `{"ack":["` + strings.Join(receipts, `","`) + `"]}` }

func (c caller) awaitAcknowledged(sequence int) {
	c.t.Helper()
	c.eventually(fmt.Sprintf("GET topics/t/partitions/0/messages/%d/trace?group=g", sequence), "groups.0.state=acknowledged")
}

func TestAPI_AReceiveAcknowledgesTheLastJob(t *testing.T) {
	t.Parallel()
	c := startQueue(t, `,"max_in_flight":1`, 3) // each job can only follow the acknowledgement of the last
	got := c.ok(receiveJob+"30000", `{"ack":[]}`, "messages.0.sequence=1")
	for _, next := range []string{"2", "3"} {
		got = c.ok(receiveJob+"30000", ackList(got.get("messages.0.receipt")), "messages.0.sequence="+next, "unconfirmed=")
	}
	c.ok(receiveJob+"100", ackList(got.get("messages.0.receipt")), "messages.#=0", "unconfirmed=")
	c.awaitAcknowledged(3)
}

func TestAPI_AReceiveListsRefusedReceiptsAndGoesOn(t *testing.T) {
	t.Parallel()
	c := startQueue(t, "", 3)
	first := c.ok(receiveJob+"30000", "").get("messages.0.receipt")
	c.ok(receiveJob+"30000", ackList("unknown", first), "messages.0.sequence=2", `unconfirmed=["unknown"]`)
	c.awaitAcknowledged(1)
	c.ok(receiveJob+"30000", ackList(first), "messages.0.sequence=3", "unconfirmed.#=1", "unconfirmed.0="+first)
}

func TestAPI_AnInvalidReceiveAcknowledgesNothing(t *testing.T) {
	t.Parallel()
	c := startQueue(t, "", 1)
	got := c.ok(receiveJob+"30000", "")
	receipt := got.get("messages.0.receipt")
	c.refused(receiveJob+"1", ackList(receipt), 422, "wait_ms")
	c.refused(receiveJob+"100", ackList(slices.Repeat([]string{receipt}, 101)...), 422, "ack")
	c.refused(receiveJob+"100", got.receipt(), 422, "receipts")
	c.refused(receiveJob+"100", `{"max": 3}`, 422, "give it as a query parameter")
	c.ok("POST topics/t/groups/g/ack", got.receipt(), "count=1")
}

func TestAPI_AnAcknowledgementDoesNotWaitForThePoll(t *testing.T) {
	t.Parallel()
	c := startQueue(t, "", 1)
	body := ackList(c.ok(receiveJob+"30000", "").get("messages.0.receipt"))
	ctx, cutOff := context.WithCancel(t.Context())
	defer cutOff()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost,
		c.base+"/api/v1/topics/t/groups/g/receive?wait_ms=30000", strings.NewReader(body))
	check(t, err)
	req.Header.Set("Content-Type", "application/json")
	ended := make(chan error, 1)
	go func() {
		resp, err := http.DefaultClient.Do(req)
		if err == nil {
			resp.Body.Close()
		}
		ended <- err
	}()
	c.awaitAcknowledged(1)
	cutOff()
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Errorf("the poll ended before the job was acknowledged, with %v", err)
	}
}

func TestAPI_AGroupWithMembersIsDeletedOnlyByForce(t *testing.T) {
	t.Parallel()
	d := start(t, map[string]any{})
	c := callerOf(t, d, "")
	c.ok("PUT topics/t", `{"partitions":1}`)
	_, err := site.Dial(t, d.ClientAddr).NewConsumer(site.Context(t), "t", "g", client.ConsumerOptions{})
	check(t, err)
	c.ok(receiveJob+"100", "")
	const refusal = "has 1 member, 1 connected"
	c.refused("DELETE topics/t/groups/g", "", http.StatusConflict, refusal)
	if got := c.ok("DELETE topics/t/groups/g?dry_run", "").get("effect.refusal"); !strings.Contains(got, refusal) {
		t.Errorf("the dry run has the refusal %q", got)
	}
	c.ok("DELETE topics/t/groups/g?dry_run&force", "", "effect.refusal=")
	c.ok("DELETE topics/t/groups/g?force=true", "", "result=deleted")
}

func TestAPI_AReceiveDoesNotHoldBackTheDeletionOfItsGroup(t *testing.T) {
	t.Parallel()
	c := startQueue(t, "", 2)
	c.ok(receiveJob+"30000", "", "messages.#=1")
	c.ok("DELETE topics/t/groups/g?dry_run", "", "effect.refusal=")
	c.ok("DELETE topics/t/groups/g", "", "result=deleted")
	c.refused("GET topics/t/groups/g", "", http.StatusNotFound, "UNKNOWN_GROUP")
}

func TestAPI_AReceiveWithReceiptsCreatesNoGroup(t *testing.T) {
	t.Parallel()
	c := startQueue(t, "", 2)
	ack := ackList(c.ok(receiveJob+"30000", "").get("messages.0.receipt"))
	c.refused("POST topics/t/groups/typo/receive?wait_ms=100", ack, http.StatusNotFound, "check the name")
	c.refused("GET topics/t/groups/typo", "", http.StatusNotFound, "UNKNOWN_GROUP")
	ack = ackList(c.ok(receiveJob+"30000", ack, "messages.0.sequence=2", "unconfirmed=").get("messages.0.receipt"))

	c.ok("DELETE topics/t/groups/g", "")
	c.refused(receiveJob+"100", ack, http.StatusNotFound, "UNKNOWN_GROUP")
	c.refused("GET topics/t/groups/g", "", http.StatusNotFound, "UNKNOWN_GROUP")
	c.ok(receiveJob+"30000", `{"ack":[]}`, "messages.0.sequence=1")
}

package upgrade

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// Each version stops while two workers run a job, and the other must keep that job's key for them. A Go worker's lease
// is saved with its member, and an HTTP worker's with a token for its receipt.
func TestSavedLeases_KeepTheirKeysThroughUpgradeAndRollback(t *testing.T) {
	forReleases(t, supported, func(t *testing.T, release *version) {
		d := release.deploy(t, standalone, release)
		d.wantAPI(`PUT /topics/transfers {"partitions":1}`)
		for _, group := range []string{"native", "http"} {
			createQueue(d, "transfers", group, `"ordered":true`)
		}
		k, err := d.dial().NewConsumer(bounded(t), "transfers", "native", client.ConsumerOptions{})
		check(t, err)

		for _, next := range []*version{current, release} {
			d.publishTransfer("alice", "running")
			d.publishTransfer("alice", "blocked")
			finishNative, finishHTTP := takeNative(t, k, "running"), d.takeOverHTTP("http", "running")
			d.stopAll()
			d.wantTables(0, leaseTable)
			d.startAll(next)

			// A job that was published later overtakes both, which shows that the broker has passed over them.
			d.publishTransfer("bob", "unrelated")
			for group, finish := range map[string]func(){"native": finishNative, "http": finishHTTP} {
				d.takeOverHTTP(group, "unrelated")()
				finish()
			}
			takeNative(t, k, "blocked")()
			d.takeOverHTTP("http", "blocked")()
		}
	})
}

// The release finds the advisory leases that the current version has saved. They must neither delay a job nor use an
// attempt.
func TestAdvisoryLeases_HoldNoJobBackAfterARollback(t *testing.T) {
	forReleases(t, supported, func(t *testing.T, release *version) {
		d := release.deploy(t, standalone, release)
		d.wantAPI(`PUT /topics/transfers {"partitions":1}`)
		createQueue(d, "transfers", "queue", `"ordered":false`)
		d.publishTransfer("alice", "running")
		d.stopAll()
		for _, next := range []*version{current, release, current} {
			d.startAll(next)
			d.takeOverHTTP("queue", "running")
			d.takeOverHTTP("partitioned", "running")
			d.stopAll()
			if next == current {
				d.wantTables(0, leaseTable)
			}
		}
	})
}

func (d *deployment) publishTransfer(key, value string) {
	d.wantAPI(fmt.Sprintf(`POST /topics/transfers/messages {"messages":[{"key":%q,"value":%q}]}`, key, value))
}

// takeNative receives a job, which must be the first attempt of the one wanted. The result acknowledges it.
func takeNative(t *testing.T, k *client.Consumer, want string) (finish func()) {
	t.Helper()
	m := site.Receive(t, k)
	if string(m.Value) != want || m.Attempt != 1 {
		t.Fatalf("the Go worker got attempt %d of the job %q, want the first of %q", m.Attempt, m.Value, want)
	}
	return func() { check(t, m.AckSync(bounded(t))) }
}

// takeOverHTTP is takeNative for an HTTP worker of a group.
func (d *deployment) takeOverHTTP(group, want string) (finish func()) {
	d.t.Helper()
	call := "POST /topics/transfers/groups/" + group
	var got struct {
		Messages []struct {
			Value, Receipt string
			Attempt        int
		}
	}
	await.True(d.t, "a job is delivered", func() bool {
		check(d.t, json.Unmarshal([]byte(d.wantAPI(call+"/receive?wait_ms=30000&lease_ms=600000")), &got))
		return len(got.Messages) > 0
	})
	m := got.Messages[0]
	if m.Value != want || m.Attempt != 1 {
		d.t.Fatalf("on %s, a worker of group %s got attempt %d of the job %q, want the first of %q",
			d.launched.name, group, m.Attempt, m.Value, want)
	}
	return func() { d.wantAPI(fmt.Sprintf(`%s/ack {"receipts":[%q]}`, call, m.Receipt), `"count":1`) }
}

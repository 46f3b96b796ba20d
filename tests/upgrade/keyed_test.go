package upgrade

import (
	"errors"
	"fmt"
	"strings"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// A keyedQueue is a work queue with order per key. One message has failed with a reason and waits a day for its retry,
// a later one waits for it, and a third was dead-lettered with a reason and redriven to this group alone.
type keyedQueue struct {
	shell
}

func writeKeyedQueue(d *deployment, prefix string) state {
	s := &keyedQueue{shell: shell{prefix}}
	s.run(d, "topics create @-keyed --partitions 1")
	s.run(d, "groups create @-ledger --topic @-keyed --shared --ordered --retry 24h --lease 5m --max-age 30d")
	s.run(d, "pub @-keyed --key-separator : < alice:declined\nalice:refund\nbob:forged\ncarol:deposit\n")
	s.work(d, "declined", "nack", `,"error":"no funds"`)
	s.work(d, "forged", "nack?then=dead-letter", `,"error":"bad signature"`)
	s.work(d, "deposit", "ack", "")
	d.awaitGroup(prefix+"-keyed", prefix+"-ledger", 1, 1)
	s.run(d, "dlq redrive @-ledger --only-this-group")
	return s
}

// work receives the next job over HTTP and responds to it.
func (s *keyedQueue) work(d *deployment, job, response, fields string) {
	group := fmt.Sprintf("POST /topics/%[1]s-keyed/groups/%[1]s-ledger/", s.prefix)
	var body string
	await.Until(d.t, "a job is delivered", func() error {
		if _, body = d.callAPI(group + "receive?wait_ms=30000&lease_ms=300000"); !receipt.MatchString(body) {
			return errors.New(body)
		}
		return nil
	})
	if !strings.Contains(body, fmt.Sprintf(`"value":%q`, job)) {
		d.t.Fatalf("received %s, want the job %q", body, job)
	}
	request := fmt.Sprintf(`%s%s {"receipts":[%s]%s}`, group, response, receipt.FindStringSubmatch(body)[1], fields)
	if _, body = d.callAPI(request); !strings.Contains(body, `"count":1`) {
		d.t.Fatalf("%s: %s", request, body)
	}
}

func (s *keyedQueue) verify(d *deployment) {
	s.wantParts(d, "--json groups describe @-ledger --settings",
		`"shared":true`, `"ordered":true`, `"max_age_ms":2592000000`)
	s.wantParts(d, "--json trace @-keyed 0 1 --group @-ledger", `"error":"no funds"`)
	s.wantParts(d, "--json trace @-keyed 0 2 --group @-ledger", `"state":"waiting"`)
	s.wantParts(d, "--json dlq show @-ledger 1", `"error":"bad signature"`, `"redriven"`)
}

func (s *keyedQueue) finish(d *deployment) {
	s.run(d, "pub @-keyed --key-separator : < alice:closure\nbob:apology\n")
	s.want(d, "sub @-keyed --group @-ledger --count 2", "forged\napology\n")
	s.wantParts(d, "trace @-keyed 0 2 --group @-ledger", "an earlier message of its key")
	s.want(d, "sub @-keyed --group @-others --exit-empty", "declined\nrefund\nforged\ndeposit\nclosure\napology\n")
}

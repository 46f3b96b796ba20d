package smoke

import (
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestJobs_AreRetriedRedrivenAndDelayedOverTLS(t *testing.T) {
	t.Parallel()
	ca, f := testca.New(t), site.Prepare(t, site.Options{})
	f.Nodes[0].Config["tls_cert_file"], f.Nodes[0].Config["tls_key_file"] = ca.Issue("broker", f.Site.Host)
	c := newTerminal(t, f.Start(), "--tls-ca", ca.File)
	f.AwaitFeatures()
	c.run("", "topics", "create", "invites", "--partitions", "1")
	c.run("", "groups", "create", "inviters", "--topic", "invites", "--shared", "--max-attempts", "2", "--retry", "10ms")
	c.run("ada\nbob\n", "pub", "invites")

	const failForBob = `to=$(cat); echo "$to $MORTARMQ_ATTEMPT"; [ "$to" != bob ]`
	c.expect("ada 1\nbob 1\nbob 2\n", "sub", "invites", "--group", "inviters", "--exit-empty", "--exec", failForBob)
	c.run("", "dlq", "redrive", "inviters")
	c.run("", "pub", "invites", "carol", "--delay", "200ms")
	c.expect("bob\ncarol\n", "sub", "invites", "--group", "inviters", "--count", "2")
}

func TestKafka_AGroupResumesAfterAKill(t *testing.T) {
	t.Parallel()
	f := site.Start(t, site.Options{Kafka: true})
	f.AwaitFeatures()
	newTerminal(t, f).run("", "topics", "create", "orders", "--partitions", "1")
	for _, value := range []string{"before", "after"} {
		ctx := site.Context(t)
		k, err := kgo.NewClient(kgo.SeedBrokers(f.Broker().KafkaAddr), kgo.ConsumerGroup("g"), kgo.ConsumeTopics("orders"))
		harness.Check(t, err)
		t.Cleanup(k.Close)
		harness.Check(t, k.ProduceSync(ctx, &kgo.Record{Topic: "orders", Value: []byte(value)}).FirstErr())
		fetches := k.PollFetches(ctx)
		harness.Check(t, fetches.Err())
		if records := fetches.Records(); len(records) != 1 || string(records[0].Value) != value {
			t.Fatalf("got %d records, want only %q: %v", len(records), value, records)
		}
		harness.Check(t, k.CommitUncommittedOffsets(ctx))
		k.Close()
		f.Restart()
	}
}

func TestHTTP_AnAcknowledgedJobStaysDoneAfterAKill(t *testing.T) {
	t.Parallel()
	f := site.Start(t, site.Options{})
	f.AwaitFeatures()
	call := func(method, path, body string) []byte {
		t.Helper()
		url := "http://" + f.Broker().AdminAddr + "/api/v1/topics/emails" + path
		request, err := http.NewRequestWithContext(site.Context(t), method, url, strings.NewReader(body))
		harness.Check(t, err)
		request.Header.Set("Content-Type", "application/json")
		request.Close = true // the broker is killed between calls
		response, err := http.DefaultClient.Do(request)
		harness.Check(t, err)
		defer response.Body.Close()
		text, err := io.ReadAll(response.Body)
		if err != nil || response.StatusCode/100 != 2 {
			t.Fatalf("%s %s: %s: %s: %v", method, path, response.Status, text, err)
		}
		return text
	}
	call("PUT", "", `{"partitions": 1}`)
	call("PUT", "/groups/mailer", `{"settings": {"shared": true}}`)
	for _, value := range []string{"before", "after"} {
		call("POST", "/messages", `{"messages": [{"value": "`+value+`"}]}`)
		var got struct {
			Messages []struct{ Value, Receipt string }
		}
		harness.Check(t, json.Unmarshal(call("POST", "/groups/mailer/receive?wait_ms=20000", ""), &got))
		if len(got.Messages) != 1 || got.Messages[0].Value != value {
			t.Fatalf("got %+v, want only %q", got.Messages, value)
		}
		call("POST", "/groups/mailer/ack", `{"receipts": ["`+got.Messages[0].Receipt+`"]}`)
		f.Restart()
	}
}

package upgrade

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// httpScripts calls every operation that changes something, by the first supported release that has it. A line
// is "METHOD path body". RECEIPT is the last receipt received.
var httpScripts = [][]string{9: {
	`PUT /topics/mail {"partitions":1,"settings":{"retention_ms":86400000}}`,
	`PUT /topics/mail {"partitions":2}`,
	`PATCH /topics/mail {"settings":{"index":true}}`,
	`PUT /topics/mail/groups/g {"settings":{"max_attempts":3}}`,
	`PUT /topics/mail/groups/g {"settings":{"max_attempts":4}}`,
	`PATCH /topics/mail/groups/g {"settings":{"lease_ms":60000}}`,
	`POST /topics/mail/messages {"messages":[{"key":"k","value":"one","tag":"t","id":"i"},{"value_base64":"/w=="}]}`,
	`POST /topics/mail/groups/g/receive?max=1&wait_ms=20000`,
	`POST /topics/mail/groups/g/ack {"receipts":[RECEIPT]}`,
	`POST /topics/mail/groups/g/receive?max=1&wait_ms=20000`,
	`POST /topics/mail/groups/g/nack {"receipts":[RECEIPT]}`,
	`POST /topics/mail/groups/g/reset {"to":"earliest","dry_run":true,"force":true}`,
	`POST /dead-letters/workers/redrive?dry_run=true`,
	`POST /dead-letters/workers/redrive`,
	`PUT /topics/mail/groups/idle {}`,
	`DELETE /topics/mail/groups/idle`,
	`DELETE /topics/mail`,
	`POST /topics/mail/messages {"messages":[{"value":"lost"}]}`,
	`PUT /topics/prices {"partitions":1,"settings":{"compact":true,"compact_min_lag_ms":3600000}}`,
	`GET /topics/prices`,
	`PUT /topics/tasks {"partitions":1}`,
	`POST /topics/tasks/partitions {"count":2,"dry_run":true}`,
	`POST /topics/tasks/partitions {"count":2}`,
	`PUT /topics/tasks/groups/q {"settings":{"shared":true,"ordered":true,"max_age_ms":86400000}}`,
	`POST /topics/tasks/messages {"messages":[{"key":"k","value":"one"}],"partition":1}`,
	`POST /topics/tasks/groups/q/receive?wait_ms=20000&lease_ms=300000`,
	`POST /topics/tasks/groups/q/extend?lease_ms=600000 {"receipts":[RECEIPT]}`,
	`POST /topics/tasks/groups/q/nack?delay_ms=10 {"receipts":[RECEIPT],"error":"out of stock"}`,
	`POST /topics/tasks/groups/q/receive?wait_ms=20000`,
	`POST /topics/tasks/groups/q/ack {"receipts":[RECEIPT]}`,
	`POST /topics/tasks/groups/q/extend {"receipts":[RECEIPT]}`,
	`POST /dead-letters/workers/redrive?only_this_group=true`,
	`POST /topics/tasks/partitions/1/purge {"before":2,"dry_run":true}`,
	`POST /topics/tasks/partitions/1/purge {"all":true}`,
	`DELETE /topics`,
	`POST /topics/clicks/kafka-groups/analytics/reset {"to":"earliest","dry_run":true}`,
	`POST /topics/clicks/kafka-groups/analytics/reset {"to":"latest","partition":0}`,
	`POST /topics/clicks/kafka-groups/reports/reset {"to":"earliest"}`,
	`POST /topics/clicks/kafka-groups/reports/reset {"to":"earliest","create":true}`,
	`GET /kafka-groups/reports`,
	`DELETE /topics/clicks/kafka-groups/reports`,
	`DELETE /kafka-groups/analytics`,
	`DELETE /kafka-groups/analytics`,
	`GET /topics/chores/groups/cleaners/retries?limit=2`,
	`POST /topics/chores/groups/cleaners/retry {"all":true,"dry_run":true}`,
	`POST /topics/chores/groups/cleaners/retry {"partition":0,"sequence":1}`,
	`POST /topics/chores/groups/cleaners/retry {"partition":0,"sequence":4}`,
	`POST /topics/chores/groups/cleaners/dead-letter {"partition":0,"sequence":2,"force":true}`,
	`POST /topics/clicks/purge {"dry_run":true}`,
	`POST /topics/clicks/purge {}`,
	`PUT /topics/texts {"partitions":1}`,
	`POST /topics/texts/messages?dedup_ms=3600000 {"messages":[{"id":"a","value":"one"},{"id":"b","value":"two"}]}`,
	`POST /topics/texts/messages?dedup_ms=3600000 {"messages":[{"id":"a","value":"again"}]}`,
	`POST /topics/texts/messages?murmur2=true {"messages":[{"key":"k","value":"three"},{"value":"four"}]}`,
	`POST /topics/texts/cancel {"id":"a"}`,
	`POST /topics/texts/cancel {"partition":0,"sequence":3}`,
	`POST /topics/texts/cancel {"id":"unknown"}`,
	`PUT /topics/texts/groups/q {"settings":{"shared":true,"max_in_flight":1,"max_rate_per_minute":6000}}`,
	`PATCH /topics/texts/groups/q {"settings":{"max_in_flight":2}}`,
	`POST /topics/texts/groups/q/receive?wait_ms=20000&lease_ms=300000`,
	`GET /topics/texts/groups/q/running`,
	`POST /topics/texts/cancel {"id":"b"}`,
	`POST /topics/texts/groups/q/ack {"receipts":[RECEIPT]}`,
	`GET /topics/texts/partitions/0/messages/1/trace`,
	`POST /clock/accept {"dry_run":true}`,
	`POST /clock/accept {}`,
	`PUT /topics/reminders {"partitions":1}`,
	`PUT /topics/reminders/groups/senders {}`,
	`GET /topics/reminders/groups/senders/delayed?partition=0&limit=1&match=a`,
}}

var receipt = regexp.MustCompile(`"receipt":("[^"]*")`)

func TestHTTPAPI_KeepsItsOperationsAndFields(t *testing.T) {
	forReleases(t, supported, func(t *testing.T, release *version) {
		released := httpSurface(release.deploy(t, standalone, release))
		release.compareInterface(t, released, httpSurface(release.deploy(t, standalone, current)), 150)
	})
}

func httpSurface(d *deployment) surface {
	s, lastReceipt := surface{}, ""
	seedDeadLetters(d)
	seedKafkaGroup(d)
	seedRetries(d)
	for i, line := range upTo(d.release, httpScripts) {
		status, body := d.callAPI(strings.ReplaceAll(line, "RECEIPT", lastReceipt))
		if status == http.StatusUnprocessableEntity {
			d.t.Errorf("%s: %s", line, body)
		}
		if m := receipt.FindStringSubmatch(body); m != nil {
			lastReceipt = m[1]
		}
		name := fmt.Sprint("step ", i, " ", line)
		s[name] = fmt.Sprint(status)
		s.addJSON(name, body, func(field string) bool { return field != "result" && field != "title" && field != "value" })
	}

	// Generated clients name their methods after the operation ids.
	var document struct {
		Components struct {
			Schemas map[string]struct{ Properties map[string]schema }
		}
		Paths map[string]map[string]struct {
			OperationID string
			Parameters  []struct {
				Name, In string
				Schema   schema
			}
		}
	}
	_, body := d.callAPI("GET /openapi.json")
	check(d.t, json.Unmarshal([]byte(body), &document))
	for path, operations := range document.Paths {
		for method, op := range operations {
			name := "OpenAPI " + method + " " + path
			s[name] = op.OperationID
			for _, p := range op.Parameters {
				s.addSchema(name+" "+p.In+" parameter "+p.Name, p.Schema)
			}
		}
	}
	for name, object := range document.Components.Schemas {
		for field, property := range object.Properties {
			s.addSchema("OpenAPI "+name+"."+field, property)
		}
	}
	return s
}

// A schema is what a generated client knows of a parameter or field.
type schema struct {
	Ref           string `json:"$ref"`
	Type, Default any
	Enum          []any
	Items         *schema
}

func (s surface) addSchema(name string, of schema) {
	s[name] = fmt.Sprint(of.Type, of.Ref)
	if of.Default != nil {
		s[name+" default"] = fmt.Sprint(of.Default)
	}
	for _, value := range of.Enum {
		s[fmt.Sprint(name, " value ", value)] = "allowed"
	}
	if of.Items != nil {
		s.addSchema(name+"[]", *of.Items)
	}
}

func (d *deployment) callAPI(line string) (status int, body string) {
	d.t.Helper()
	return d.callAPIAt(d.leader(), line)
}

// callAPIAt is callAPI through the given node.
func (d *deployment) callAPIAt(node int, line string) (status int, body string) {
	t := d.t
	t.Helper()
	method, rest, _ := strings.Cut(line, " ")
	path, body, _ := strings.Cut(rest, " ")
	url := "http://" + d.Node(node).AdminAddr + "/api/v1" + path
	req, err := http.NewRequestWithContext(bounded(t), method, url, strings.NewReader(body))
	check(t, err)
	req.Header.Set("Content-Type", "application/json")
	resp, err := http.DefaultClient.Do(req)
	check(t, err)
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	check(t, err)
	return resp.StatusCode, string(b)
}

// wantAPI makes a call that must succeed, checks that the response contains each part, and returns it. Like a client,
// it repeats the call while the broker is unavailable.
func (d *deployment) wantAPI(line string, parts ...string) (body string) {
	d.t.Helper()
	await.Until(d.t, line+" succeeds", func() error {
		var status int
		status, body = d.callAPI(line)
		err := fmt.Errorf("status %d: %s", status, body)
		switch {
		case status < http.StatusMultipleChoices:
			return nil
		case status == http.StatusServiceUnavailable, status == http.StatusGatewayTimeout:
			return err
		}
		return await.Permanent(err)
	})
	for _, part := range parts {
		if !strings.Contains(body, part) {
			d.t.Errorf("%s on %s: got %s, which lacks %s", line, d.launched.name, strings.TrimSpace(body), part)
		}
	}
	return body
}

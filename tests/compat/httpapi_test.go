package compat

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/feature"
)

// httpScript calls every operation that changes something, as "METHOD path body". RECEIPT is the last receipt received.
var httpScript = []string{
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
}

var receipt = regexp.MustCompile(`"receipt":("[^"]*")`)

func TestHTTPAPI_KeepsItsOperationsAndFields(t *testing.T) {
	// The HTTP API came in the same release as the Kafka listener.
	forReleasesWith(t, feature.Kafka, func(t *testing.T, release *version) {
		released := httpSurface(release.deploy(t, standalone, release))
		compare(t, released, httpSurface(release.deploy(t, standalone, current)), 150)
	})
}

func httpSurface(d *deployment) surface {
	s, lastReceipt := surface{}, ""
	seedDeadLetters(d)
	for i, line := range httpScript {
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
		Paths map[string]map[string]struct {
			OperationID string
			Parameters  []struct {
				Name, In string
				Schema   struct{ Type any }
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
				s[name+" "+p.In+" parameter "+p.Name] = fmt.Sprint(p.Schema.Type)
			}
		}
	}
	return s
}

func (d *deployment) callAPI(line string) (status int, body string) {
	t := d.t
	t.Helper()
	method, rest, _ := strings.Cut(line, " ")
	path, body, _ := strings.Cut(rest, " ")
	req, err := http.NewRequestWithContext(bounded(t), method, "http://"+d.admin+"/api/v1"+path, strings.NewReader(body))
	check(t, err)
	req.Header.Set("Content-Type", "application/json")
	resp, err := http.DefaultClient.Do(req)
	check(t, err)
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	check(t, err)
	return resp.StatusCode, string(b)
}

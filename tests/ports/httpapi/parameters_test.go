package httpapi

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"path"
	"slices"
	"strings"
	"testing"
)

// validBodies has a body for each operation that needs one. The operation would succeed with it.
var validBodies = map[string]string{
	"update-topic": `{"settings":{"index":true}}`, "update-group": `{"settings":{"paused":true}}`,
	"add-partitions": `{"count":2}`, "purge-partition": `{"all":true}`, "publish": `{"messages":[{"value":"x"}]}`,
	"reset-group": `{"to":"latest","force":true}`, "reset-kafka-group": `{"to":"latest"}`,
	"retry-now": `{"all":true}`, "dead-letter-now": `{"all":true}`, "accept-clock": `{}`,
	"acknowledge": `{"receipts":[]}`, "fail": `{"receipts":[]}`, "extend": `{"receipts":[]}`, "purge-topic": `{}`,
	"cancel": `{"partition":0,"sequence":1}`,
}

// mayBeEmpty are the fields that take empty text. In a setting it is the default that loses nothing.
var mayBeEmpty = []string{"error", "settings.start", "settings.retention_unread", "settings.durability"}

type apiSchema struct {
	Ref        string `json:"$ref"`
	Type       any
	Enum       []any
	Properties map[string]apiSchema
}

// sample returns a value of the schema's type, as JSON.
func (s apiSchema) sample() string {
	if len(s.Enum) > 0 {
		return fmt.Sprintf("%q", s.Enum[len(s.Enum)-1])
	}
	for kind, value := range map[string]string{"boolean": "false", "integer": "100", "array": "[]", "object": "{}"} {
		if strings.Contains(fmt.Sprint(s.Type), kind) {
			return value
		}
	}
	return `"1h"`
}

type apiOperation struct {
	OperationID string
	Parameters  []struct {
		Name, In string
		Schema   apiSchema
	}
	RequestBody struct {
		Content map[string]struct{ Schema apiSchema }
	}
}

type apiDocument struct {
	Paths      map[string]map[string]apiOperation
	Components struct{ Schemas map[string]apiSchema }
}

func (d *apiDocument) fieldsOf(s apiSchema) map[string]apiSchema {
	return d.Components.Schemas[path.Base(s.Ref)].Properties
}

// mistake is a request with one faulty parameter, which the refusal must name.
type mistake struct{ query, body, named string }

// mistakesOf returns an operation's requests with each parameter, field and setting empty, repeated or misspelled.
func (d *apiDocument) mistakesOf(op apiOperation) []mistake {
	valid := validBodies[op.OperationID]
	list := []mistake{{"?dryrun=true", valid, "dryrun"}}
	for _, p := range op.Parameters {
		if pair := p.Name + "=" + strings.Trim(p.Schema.sample(), `"`); p.In == "query" {
			list = append(list, mistake{"?" + p.Name + "=", valid, "is empty"},
				mistake{"?x" + pair, valid, "x" + p.Name},
				mistake{"?" + pair + "&" + pair, valid, "is repeated"})
		}
	}
	vary := func(parent, name string, s apiSchema, body func(fields string) string) {
		field := fmt.Sprintf("%q:%s", name, s.sample())
		list = append(list, mistake{"", body(field + "," + field), "is repeated"},
			mistake{"", body(`"x` + field[1:]), "x" + name})
		if !slices.Contains(mayBeEmpty, parent+name) {
			named := strings.TrimSuffix(name, "_delays_ms") // retry_delays_ms is a form of retry
			list = append(list, mistake{"", body(fmt.Sprintf(`%q:""`, name)), named})
		}
	}
	for name, s := range d.fieldsOf(op.RequestBody.Content["application/json"].Schema) {
		vary("", name, s, func(fields string) string { return replaceField(valid, name, fields) })
		for setting, s := range d.fieldsOf(s) {
			vary(name+".", setting, s, func(fields string) string { return fmt.Sprintf("{%q:{%s}}", name, fields) })
		}
	}
	return list
}

// replaceField returns a JSON object with other text in the place of one field. object may be empty.
func replaceField(object, name, text string) string {
	var fields map[string]json.RawMessage
	_ = json.Unmarshal([]byte(object), &fields)
	delete(fields, name)
	for _, other := range slices.Sorted(maps.Keys(fields)) {
		text += fmt.Sprintf(",%q:%s", other, fields[other])
	}
	return "{" + text + "}"
}

func TestAPI_NoChangeTakesAnEmptyRepeatedOrMisspelledParameter(t *testing.T) {
	t.Parallel()
	const invalid, redrive = http.StatusUnprocessableEntity, "POST dead-letters/g/redrive"
	api := callerOf(t, startWithKafka(t, nil), "")
	api.ok("PUT topics/t", `{"partitions":1}`)
	api.ok("PUT topics/t/groups/g", `{"settings":{"shared":true}}`)
	api.ok("POST topics/t/kafka-groups/g/reset", `{"to":"earliest","create":true}`)
	api.ok("POST topics/t/messages", `{"messages":[{"value":"dead"},{"value":"unread"}]}`)
	received := api.eventually("POST topics/t/groups/g/receive?lease_ms=600000", "messages.#=1")
	api.ok("POST topics/t/groups/g/nack?then=dead-letter", received.receipt())
	api.eventually("GET topics/t/groups/g", "dlq=1")
	settings := api.settingsOf("topics/t/groups/g")

	var d apiDocument
	check(t, json.Unmarshal([]byte(api.ok("GET openapi.json", "").body), &d))
	names := strings.NewReplacer("{topic}", "t", "{group}", "g", "{partition}", "0")
	routes, tried := 0, 0
	for route, methods := range d.Paths {
		delete(methods, "get")
		for method, op := range methods {
			pattern := strings.ToUpper(method) + " " + route[1:]
			request := names.Replace(pattern)
			if method == "put" {
				request += "new"
			}
			routes++
			for _, m := range d.mistakesOf(op) {
				if r := api.send(request+m.query, m.body); r.status != invalid || !strings.Contains(r.body, m.named) {
					t.Errorf("%s%s %s: got %d %s", request, m.query, m.body, r.status, r.body)
				}
				tried++
			}
			for _, p := range op.Parameters {
				without := names.Replace(strings.Replace(pattern, "{"+p.Name+"}", "", 1))
				if p.In == "path" && api.send(without, validBodies[op.OperationID]).status/100 != 4 {
					t.Errorf("%s was not refused", without)
				}
			}
		}
	}
	t.Logf("%d requests to %d routes", tried, routes)
	if routes < 18 || tried < 200 {
		t.Error("the document was not read completely")
	}
	for _, query := range []string{"sequence=0", "sequence=000", "key", "k%65y=", "dry_run=true&dry%5Frun=false"} {
		api.refused(redrive+"?"+query, "", invalid, "query parameter")
	}
	for _, route := range []string{"POST topics/t/groups/g/reset", "POST topics/t/kafka-groups/g/reset"} {
		api.refused(route, `{"to":"latest","partition":null}`, invalid, "partition is null")
		api.refused(route, `{"to":"latest","Dry_Run":null}`, invalid, "dry_run is null")
		api.refused(route, `{"to":"latest","dry_run":true,"DRY_RUN":false}`, invalid, "is repeated")
	}
	for _, query := range []string{"dry_run", "dry%5Frun=true", "dry_run=true&limit=0&"} {
		api.ok(redrive+"?"+query, "", "redriven=1")
	}
	api.send("PATCH topics/t/groups/g", `{"settings":null}`)

	api.ok("GET dead-letters/g?sequence=0&key=&topic=", "", "open=1", "dead_letters.#=1")
	api.ok("GET topics?contains=t", "", "total=1", "topics.0.partitions=1", "topics.0.messages=2", "topics.0.index=")
	api.ok("GET groups?topic=t", "", "total=1", "groups.0.due=1")
	api.ok("GET kafka-groups", "", "total=1", "groups.0.lag=2")
	if now := api.settingsOf("topics/t/groups/g"); now != settings {
		t.Errorf("the group's settings changed from %s to %s", settings, now)
	}

	api.ok("PUT topics/lax", `{"settings":{"retention_ms":60000,"retention_unread":"delete","durability":"memory"}}`)
	api.ok("PATCH topics/lax", `{"settings":{"retention_unread":"","durability":""}}`)
	api.ok("GET topics/lax", "", "retention_unread=keep", "durability=quorum")
	api.ok("PUT topics/lax/groups/g", `{"settings":{"start":""}}`)
	api.ok("GET topics/lax/groups/g", "", "settings.start=earliest")
}

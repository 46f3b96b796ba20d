package httpapi

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"testing"
)

func TestAPI_PublishTakesJSONValuesAndIgnoresTheFieldsOfAnExport(t *testing.T) {
	t.Parallel()
	c := callerOf(t, start(t, map[string]any{}), "")
	c.ok("PUT topics/t", `{"partitions":1}`)
	c.ok("POST topics/t/messages", `{"messages":[{"key":7,"value":{"id":9007199254740993},"headers":{"h":"x"},"delay_ms":"5000","sequence":1}]}`,
		"warnings.#=1")
	c.ok("GET topics/t/partitions/0/messages", "",
		"messages.0.key=7", `messages.0.value={"id":9007199254740993}`, "messages.0.headers.0.name=h", "messages.0.delay_ms=5000")
}

func TestAPI_AnUnknownNameIsRefusedWithTheLikelyOne(t *testing.T) {
	t.Parallel()
	c := callerOf(t, start(t, nil), "")
	c.ok("PUT topics/t", `{"partitions":1}`)
	const publish, valid = "POST topics/t/messages", `{"messages":[{"value":"a"}]}`
	for _, r := range []struct{ request, body, name, likely string }{
		{publish, `{"messages":[{"value":"a"},{"value":"b","delay":5000}]}`, "message 2", "delay_ms"},
		{publish, `{"messages":[{"value":"a","deliver_at":1}]}`, "deliver_at", "due_at"},
		{publish, `{"messages":[{"value":"a","headers":{"mortarmq-delay-ms":"5"}}]}`, "Kafka", "delay_ms"},
		{publish, `{"messages":[{"value":"a","headers":{"mortarmq-due-ms":"9000000000000"}}]}`, "due-ms", "a delay"},
		{publish, `{"messages":[{"value":"a"}],"delay":5000}`, "body.delay", "delay_ms"},
		{publish, `{"messages":[{"value":"a"}],"partiton":0}`, "partiton", "did you mean"},
		{publish + "?delay_ms=5000", valid, "query.delay_ms", "to delay a message"},
		{publish + "?dedup=5000", valid, "query.dedup", "dedup_ms"},
		{"POST topics/t/groups/g/nack?delay=5", `{"receipts":["r"]}`, "query.delay", "delay_ms"},
		{"POST topics/t/cancel", `{"id":"a","kye":"k"}`, "body.kye", "did you mean"},
	} {
		c.refused(r.request, r.body, 422, r.name)
		c.refused(r.request, r.body, 422, r.likely)
	}
	c.ok("GET topics/t/partitions/0/messages", "", "messages.#=0")
}

func TestAPI_ACopyRunsNoCancelledJob(t *testing.T) {
	t.Parallel()
	c := callerOf(t, start(t, nil), "")
	c.ok("PUT topics/t", `{"partitions":1}`)
	c.ok("POST topics/t/messages", `{"messages":[{"value":"a"},{"value":"b"}]}`)
	c.ok("POST topics/t/cancel", `{"partition":0,"sequence":2}`)
	var page struct {
		Messages json.RawMessage `json:"messages"`
	}
	c.ok("GET topics/t/messages", "", "messages.0.cancelled=true", "messages.1.cancelled=")
	listed := c.ok("GET topics/t/partitions/0/messages", "", "messages.0.cancelled=", "messages.1.cancelled=true")
	check(t, json.Unmarshal([]byte(listed.body), &page))
	c.refused("POST topics/t/messages", `{"messages":`+string(page.Messages)+"}", 422, "message 2: the job is cancelled")
}

// settingsOf returns a group's settings as the API gives them.
func (c caller) settingsOf(group string) string {
	c.t.Helper()
	var g struct{ Settings json.RawMessage }
	check(c.t, json.Unmarshal([]byte(c.ok("GET "+group, "").body), &g))
	return `{"settings":` + string(g.Settings) + "}"
}

func TestAPI_GroupSettingsCanBeSentBack(t *testing.T) {
	t.Parallel()
	c := callerOf(t, start(t, map[string]any{}), "")
	c.ok("PUT topics/t", `{"partitions":1}`)
	for i, body := range []string{
		"", `{"start":"latest"}`, `{"settings":{"ordered":true}}`, `{"settings":{"broadcast":true}}`,
		`{"settings":{"retry":"rocketmq"}}`, `{"settings":{"shared":true,"retry":[100,200],"tags":["a"]}}`,
	} {
		group := fmt.Sprint("topics/t/groups/g", i)
		c.ok("PUT "+group, body)
		settings := c.settingsOf(group)
		c.ok("PUT "+group, settings, "result=existed")
		c.ok("PUT "+group+"-copy", settings, "result=created")
		c.ok("PATCH "+group, settings)
		if after, copied := c.settingsOf(group), c.settingsOf(group+"-copy"); after != settings || copied != settings {
			t.Errorf("%s became %s, and %s in a copy", settings, after, copied)
		}
	}
	const invalid = http.StatusUnprocessableEntity
	for settings, text := range map[string]string{
		`"lease_ms":1`: "lease_ms", `"leas":1`: "unknown key", `"tags":["*"]`: "no tags", `"max_attempts":0`: "at least 1",
		`"shared":true,"strategy":"circle"`: "assigns no partitions", `"retry":"exponential","retry_delays_ms":[5]`: "not the schedule",
	} {
		c.refused("PUT topics/t/groups/new", `{"settings":{`+settings+"}}", invalid, text)
		c.refused("PATCH topics/t/groups/g0", `{"settings":{`+settings+"}}", invalid, text)
	}
	c.refused("PATCH topics/t/groups/g0", `{"settings":{"start":"latest"}}`, invalid, "reset the group")
	c.refused("PUT topics/t/groups/g0", `{"settings":{"ordered":true}}`, http.StatusConflict, "GROUP_EXISTS_MISMATCH")
}

func TestAPI_LargeIDsAreAlsoStrings(t *testing.T) {
	t.Parallel()
	c := callerOf(t, start(t, map[string]any{}), "")
	c.ok("PUT topics/t", `{"partitions":1}`)
	for i := range 33 {
		c.ok(fmt.Sprint("PUT topics/t/groups/g", i), "")
	}
	const group = "topics/t/groups/g32"
	c.ok("POST topics/t/messages", `{"messages":[{"value":"x"}]}`)
	received := c.ok("POST "+group+"/receive?wait_ms=30000&lease_ms=600000", "", "messages.#=1")
	var g struct{ Members []struct{ Member uint64 } }
	check(t, json.Unmarshal([]byte(c.eventually("GET "+group, "members.#=1").body), &g))
	id := strconv.FormatUint(g.Members[0].Member, 10)
	c.ok("GET "+group, "", "members.0.member_str="+id, "partitions.0.member_str="+id)
	c.ok("GET topics/t/partitions/0/messages/1/trace?group=g32", "", "groups.0.member_str="+id)

	c.ok("POST "+group+"/nack?then=dead-letter", received.receipt())
	if got := c.eventually("GET dead-letters/g32", "open=1").get("dead_letters.0.producer_id_str"); got == "" || got[0] < '1' || got[0] > '9' {
		t.Errorf("producer_id_str is %q", got)
	}
}

func TestAPI_InvalidNamesAndLongURLsAreTheCallersFault(t *testing.T) {
	t.Parallel()
	c := callerOf(t, start(t, map[string]any{}), "")
	c.ok("PUT topics/t", `{"partitions":1}`)
	c.refused("PATCH topics/t/groups/a%20b", `{"settings":{}}`, http.StatusUnprocessableEntity, "group name")
	long := strings.Repeat("0", 16<<10)
	c.refused("GET topics/t/messages?before="+long+"&after="+long, "", http.StatusUnprocessableEntity, "not a cursor")
}

func TestAPI_AResetToTheFutureIsRefused(t *testing.T) {
	t.Parallel()
	c := callerOf(t, start(t, nil), "")
	c.ok("PUT topics/t", `{"partitions":1}`)
	c.ok("PUT topics/t/groups/g", `{}`)
	c.refused("POST topics/t/groups/g/reset", `{"to":"2200-01-01T00:00:00Z"}`, 422, "in the future")
}

package httpapi

import (
	"crypto/tls"
	"encoding/json"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

var users = map[string]grants{
	"root":      allGrants,
	"nothing":   {},
	"elsewhere": {"publish": {"other"}, "consume": {"other"}, "admin": {"other"}},
	"publisher": {"publish": {"secret*"}},
	"consumer":  {"consume": {"secret*"}, "groups": {"*"}},
	"newcomer":  {"consume": {"secret*"}},
	"narrow":    {"consume": {"secret*"}, "groups": {"another"}},
	"letters":   {"consume": {"$dlq.hidden"}},
	"admin":     {"admin": {"secret*"}},
	"operator":  {"admin": {"*"}},
	"monitor":   {"consume": {"*"}},
}

const (
	readers    = "consumer newcomer narrow monitor"
	members    = "consumer monitor"
	admins     = "admin operator"
	describers = "publisher " + readers + " " + admins
	everyone   = "elsewhere letters " + describers
)

// operations has every route with the users, besides root, that may call it. No request changes what later ones need.
var operations = []struct{ route, body, allowed string }{
	{"GET openapi.json", "", everyone},
	{"GET cluster", "", everyone},
	{"GET history", "", everyone},
	{"GET history?topic={topic}", "", describers},
	{"GET history?topic={topic}&group={group}", "", members + " " + admins},
	{"GET latency", "", everyone},
	{"GET latency?topic={topic}", "", describers},
	{"GET latency/counters", "", everyone},
	{"GET latency/counters?topic={topic}", "", describers},
	{"GET connections", "", "operator"},
	{"GET memory", "", "operator"},
	{"POST clock/accept", `{}`, "operator"},
	{"GET topics", "", everyone},
	{"GET topics/{topic}", "", describers},
	{"PUT topics/{topic}", "", admins},
	{"PATCH topics/{topic}", `{"settings":{}}`, admins},
	{"POST topics/{topic}/partitions", `{"count":2,"dry_run":true}`, admins},
	{"POST topics/{topic}/purge", `{"dry_run":true}`, admins},
	{"POST topics/{topic}/partitions/{partition}/purge", `{"before":1}`, admins},
	{"POST topics/{topic}/messages", `{"messages":[{"value":"x"}]}`, "publisher"},
	{"POST topics/{topic}/messages/raw", "x", "publisher"},
	{"POST topics/{topic}/cancel", `{"partition":0,"sequence":2}`, admins},
	{"GET topics/{topic}/messages", "", readers},
	{"GET topics/{topic}/partitions/{partition}/messages", "", readers},
	{"GET topics/{topic}/partitions/{partition}/messages/{sequence}/trace", "", readers + " " + admins},
	{"GET topics/{topic}/partitions/{partition}/messages/{sequence}/trace?group={group}", "", members + " " + admins},
	{"GET topics/{topic}/find?key=k", "", readers},
	{"GET groups", "", everyone},
	{"GET groups?topic={topic}", "", describers},
	{"GET kafka-groups", "", everyone},
	{"GET kafka-groups?topic={topic}", "", describers},
	{"GET kafka-groups/{group}", "", members + " " + admins},
	{"DELETE kafka-groups/{group}", "", admins},
	{"DELETE topics/{topic}/kafka-groups/{group}", "", admins},
	{"POST topics/{topic}/kafka-groups/{group}/reset", `{"to":"earliest"}`, admins},
	{"GET topics/{topic}/groups/{group}", "", members + " " + admins},
	{"PUT topics/{topic}/groups/{group}", "", members + " " + admins},
	{"PATCH topics/{topic}/groups/{group}", `{"settings":{}}`, admins},
	{"POST topics/{topic}/groups/{group}/reset", `{"to":"earliest"}`, admins},
	{"GET topics/{topic}/groups/{group}/running", "", members + " " + admins},
	{"GET topics/{topic}/groups/{group}/delayed", "", members},
	{"GET topics/{topic}/groups/{group}/retries", "", members + " " + admins},
	{"POST topics/{topic}/groups/{group}/retry", `{"all":true}`, admins},
	{"POST topics/{topic}/groups/{group}/dead-letter", `{"all":true}`, admins},
	{"POST topics/{topic}/groups/{group}/receive?wait_ms=100", "", members},
	{"POST topics/{topic}/groups/{group}/ack", `{"receipts":[]}`, members},
	{"POST topics/{topic}/groups/{group}/nack", `{"receipts":[]}`, members},
	{"POST topics/{topic}/groups/{group}/extend", `{"receipts":[]}`, members},
	{"GET dead-letters/{group}", "", "letters monitor"},
	{"POST dead-letters/{group}/redrive", "", "letters monitor"},
	{"DELETE topics/{topic}/groups/{group}", "", admins},
	{"DELETE topics/{topic}", "", admins},

	{"GET /broker", "", everyone},
	{"GET /leader", "", everyone},
	{"GET /nodes", "", everyone},
	{"GET /features", "", everyone},
	{"GET /topics", "", everyone},
	{"GET /groups", "", everyone},
	{"GET /groups?topic={topic}", "", describers},
	{"GET /groups/{group}?topic={topic}", "", members + " " + admins},
	{"GET /stats?topic={topic}", "", describers},
	{"GET /stats?topic={topic}&group={group}", "", members + " " + admins},
	{"GET /metrics", "", "operator monitor"},
	{"GET /metrics?scope=totals", "", "operator monitor"},
	{"GET /debug/settings", "", "operator"},
	{"GET /debug/pprof/", "", "operator"},
	{"GET /debug/pprof/cmdline", "", "operator"},
}

var namesAGrant = regexp.MustCompile(`needs an? .*(grant|pattern)|that your grants cover`)

func TestAccess_EveryOperationWithEveryGrant(t *testing.T) {
	t.Parallel()
	d := startWithKafka(t, site.Config{"auth_file": authFile(t, users), "admin_auth": true})
	root := callerOf(t, d, "root")
	names := strings.NewReplacer("{topic}", "secret", "{group}", "hidden", "{partition}", "0", "{sequence}", "1")
	var log string // Log returns only the end, so it is read after each operation
	for _, op := range operations {
		request := names.Replace(op.route)
		callerOf(t, d, "").refused(request, op.body, http.StatusUnauthorized, "token")
		for user := range users {
			root.ok("PUT topics/secret", `{"partitions":1}`)
			root.ok("PUT topics/secret/groups/hidden", "")
			root.ok("POST topics/secret/messages", `{"messages":[{"value":"x"}]}`)
			if strings.Contains(op.route, "groups") {
				root.ok("POST topics/secret/kafka-groups/hidden/reset", `{"to":"earliest","create":true}`)
			}
			want := http.StatusForbidden
			// This route names no topic. These users could see a group of this name on another one.
			if op.route == "GET kafka-groups/{group}" && user == "elsewhere" {
				want = http.StatusNotFound
			}
			if user == "root" || slices.Contains(strings.Fields(op.allowed), user) {
				want = http.StatusOK
			}
			r := callerOf(t, d, user).send(request, op.body)
			if r.status != want {
				t.Errorf("%s as %s: got %d %.300s, want %d", request, user, r.status, r.body, want)
			}
			if want != http.StatusOK && !namesAGrant.MatchString(r.body) {
				t.Errorf("%s as %s does not name the missing grant: %.300s", request, user, r.body)
			}
			if user == "elsewhere" && r.status == http.StatusOK && (strings.Contains(r.body, "secret") || strings.Contains(r.body, "hidden")) {
				t.Errorf("%s reveals a name to a user without a grant: %s", request, r.body)
			}
		}
		log += d.Log()
	}

	var spec struct{ Paths map[string]map[string]any }
	check(t, json.Unmarshal([]byte(root.ok("GET openapi.json", "").body), &spec))
	if len(spec.Paths) == 0 {
		t.Error("the OpenAPI document has no paths")
	}
	for path, methods := range spec.Paths {
		for method := range methods {
			route := strings.ToUpper(method) + " " + path[1:]
			if !slices.ContainsFunc(operations, func(op struct{ route, body, allowed string }) bool { return strings.Split(op.route, "?")[0] == route }) {
				t.Errorf("%s is missing from the table", route)
			}
		}
	}
	if !strings.Contains(log, "user=elsewhere") || !strings.Contains(log, "topic.delete") {
		t.Errorf("refusals or changes are missing from the audit log:\n%s", d.Log())
	}
}

// Every route that the index names is protected, so a new one cannot be forgotten.
func TestAccess_OnlyProbesAndStaticFilesAreOpen(t *testing.T) {
	t.Parallel()
	d := start(t, map[string]any{"auth_file": authFile(t, users), "admin_auth": true})
	stranger := callerOf(t, d, "")
	for line := range strings.Lines(stranger.ok("GET /", "").body) {
		switch route, _, _ := strings.Cut(line, " "); {
		case route == "/healthz", route == "/readyz", route == "/ui/":
			stranger.ok("GET "+route, "")
		case strings.HasPrefix(route, "/"):
			stranger.refused("GET "+route, "", http.StatusUnauthorized, "token")
			callerOf(t, d, "wrong").refused("GET "+route, "", http.StatusUnauthorized, "not valid")
			callerOf(t, d, "nothing").refused("GET "+route, "", http.StatusForbidden, "grant for")
		}
	}
	root := callerOf(t, d, "root")
	root.ok("PUT topics/secret", "")
	root.ok("PUT topics/secret/groups/hidden", "")
	for _, route := range []string{"/stats?group=hidden", "/groups/hidden"} {
		callerOf(t, d, "consumer").ok("GET "+route, "")
		callerOf(t, d, "narrow").refused("GET "+route, "", http.StatusForbidden, `pattern for group "hidden"`)
		callerOf(t, d, "elsewhere").refused("GET "+route, "", http.StatusNotFound, "that your grants cover")
	}
	// A refusal does not reveal whether the topic exists.
	callerOf(t, d, "elsewhere").refused("GET /stats?topic=absent", "", http.StatusForbidden, `for topic "absent"`)
	callerOf(t, d, "narrow").ok("GET /stats?topic=secret", "", "topics.#=1", "groups.#=0")
}

func TestAccess_HostAndOriginAreChecked(t *testing.T) {
	t.Parallel()
	d := start(t, map[string]any{"admin_hosts": []string{"mq.example"}})
	for _, c := range []struct {
		header  map[string]string
		refusal string
	}{
		{map[string]string{"Host": "localhost:1"}, ""},
		{map[string]string{"Host": "MQ.example", "Origin": "https://mq.example"}, ""},
		{map[string]string{"Origin": "http://" + d.AdminAddr}, ""},
		{map[string]string{"Host": "rebound.example", "Origin": "http://rebound.example"}, "admin_hosts"},
		{map[string]string{"Origin": "http://other.example"}, "origin"},
		{map[string]string{"Origin": "http://127.0.0.1:1"}, "origin"},
		{map[string]string{"Origin": "null"}, "origin"},
	} {
		from := callerOf(t, d, "")
		from.header = c.header
		if c.refusal == "" {
			from.ok("PUT topics/t", "")
		} else {
			from.refused("PUT topics/t", "", http.StatusForbidden, c.refusal)
		}
		if c.refusal == "admin_hosts" {
			from.refused("GET /topics", "", http.StatusForbidden, c.refusal)
		} else {
			from.ok("GET /topics", "")
		}
	}
}

func TestAccess_TLS(t *testing.T) {
	t.Parallel()
	ca := testca.New(t)
	cert, key := ca.Issue("broker", "127.0.0.1")
	trust := &tls.Config{RootCAs: ca.Pool, ServerName: "127.0.0.1"}
	d := site.Start(t, site.Options{Admin: harness.AdminAccess{TLS: trust, Token: "root"}, Config: site.Config{
		"tls_cert_file": cert, "tls_key_file": key, "admin_tls": true, "admin_auth": true,
		"auth_file": authFile(t, users),
	}}).Broker()
	secure := &http.Transport{TLSClientConfig: trust}
	c := caller{t: t, base: "https://" + d.AdminAddr, token: "root", client: &http.Client{Transport: secure}}
	c.ok("PUT topics/t", `{"settings":{"index":true}}`, "result=created")
	callerOf(t, d, "").refused("GET topics", "", http.StatusBadRequest, "HTTPS")
}

package httpapi

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestMain(m *testing.M) { site.Main(m) }

var check = harness.Check

// start starts a standalone broker, which must stop cleanly after the test.
func start(t *testing.T, config site.Config) *harness.Daemon {
	t.Helper()
	f := site.Start(t, site.Options{Config: config, Admin: asRoot})
	f.CleanStop = true
	return f.Broker()
}

var asRoot = harness.AdminAccess{Token: "root"}

type grants = map[string][]string

var allGrants = grants{"publish": {"*"}, "consume": {"*"}, "admin": {"*"}}

// authFile writes an auth file in which each user's token is its name.
func authFile(t *testing.T, users map[string]grants) string {
	t.Helper()
	var list []map[string]any
	for name, granted := range users {
		digest := sha256.Sum256([]byte(name))
		user := map[string]any{"name": name, "token_digests": []string{hex.EncodeToString(digest[:])}}
		for kind, patterns := range granted {
			user[kind] = patterns
		}
		list = append(list, user)
	}
	text, err := json.Marshal(map[string]any{"users": list})
	check(t, err)
	return fixture.File(t, "auth.json", text)
}

// caller sends requests to one admin port.
type caller struct {
	t      *testing.T
	base   string
	token  string
	client *http.Client
	header map[string]string
}

func callerOf(t *testing.T, d *harness.Daemon, token string) caller {
	return caller{t: t, base: "http://" + d.AdminAddr, token: token}
}

type reply struct {
	status int
	body   string
}

// send takes "METHOD path". A path that does not start with a slash is relative to the API.
func (c caller) send(request, body string) reply {
	c.t.Helper()
	method, path, _ := strings.Cut(request, " ")
	if !strings.HasPrefix(path, "/") {
		path = "/api/v1/" + path
	}
	req, err := http.NewRequestWithContext(c.t.Context(), method, c.base+path, strings.NewReader(body))
	check(c.t, err)
	req.Header.Set("Content-Type", "application/json")
	if c.token != "" {
		req.Header.Set("Authorization", "Bearer "+c.token)
	}
	for name, value := range c.header {
		req.Header.Set(name, value)
	}
	req.Host = c.header["Host"]
	resp, err := cmp.Or(c.client, http.DefaultClient).Do(req)
	check(c.t, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	check(c.t, err)
	return reply{resp.StatusCode, string(text)}
}

// ok sends a request that must succeed, and whose response must have the given values, each "path=value".
func (c caller) ok(request, body string, want ...string) reply {
	c.t.Helper()
	r := c.send(request, body)
	if r.status != http.StatusOK || !r.has(want...) {
		c.t.Fatalf("%s: got %d %.2000s\nwant 200 with %q", request, r.status, r.body, want)
	}
	return r
}

// eventually repeats a request until its response has the given values.
func (c caller) eventually(request string, want ...string) reply {
	c.t.Helper()
	var r reply
	await.Until(c.t, fmt.Sprintf("%s returns %q", request, want), func() error {
		if r = c.send(request, ""); r.status != http.StatusOK || !r.has(want...) {
			return fmt.Errorf("%d %.2000s", r.status, r.body)
		}
		return nil
	})
	return r
}

func (c caller) refused(request, body string, status int, text string) {
	c.t.Helper()
	if r := c.send(request, body); r.status != status || !strings.Contains(r.body, text) {
		c.t.Errorf("%s: got %d %.500s\nwant %d with %q", request, r.status, r.body, status, text)
	}
}

func (r reply) has(want ...string) bool {
	for _, w := range want {
		if path, value, _ := strings.Cut(w, "="); r.get(path) != value {
			return false
		}
	}
	return true
}

// get returns the value at a dotted path; "#" is the length of an array.
func (r reply) get(path string) string {
	value := json.RawMessage(r.body)
	for step := range strings.SplitSeq(path, ".") {
		var object map[string]json.RawMessage
		var array []json.RawMessage
		i, _ := strconv.Atoi(step)
		switch {
		case json.Unmarshal(value, &object) == nil:
			value = object[step]
		case json.Unmarshal(value, &array) == nil && step == "#":
			return strconv.Itoa(len(array))
		case i < len(array):
			value = array[i]
		default:
			return ""
		}
	}
	text := string(value)
	_ = json.Unmarshal(value, &text) // unquotes a string
	return text
}

func (r reply) receipt() string { return `{"receipts":["` + r.get("messages.0.receipt") + `"]}` }

package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// isolateContexts gives the test an empty configuration directory and returns a token file.
func isolateContexts(t *testing.T) string {
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	for _, name := range []string{invocation.EnvContext, invocation.EnvServer, invocation.EnvAdmin, invocation.EnvToken, invocation.EnvTLSCA} {
		t.Setenv(name, "")
	}
	return fixture.File(t, "token", "secret\n")
}

func TestContext_AddUseListRemove(t *testing.T) {
	token := isolateContexts(t)
	do := func(line string) result { return mortarmq(t, "", strings.Fields(line)...) }
	do("context list --json").want(t, exit.OK, "[]\n")
	do("context add a --server one --tls --token-file "+token).want(t, exit.OK, "added\n")
	do("context add b --server two --use").want(t, exit.OK, "added\n")
	for _, line := range []string{"context add a --server x", "context add c", "context add c --server x --token t", "context add c/d --server x",
		"context add c --server x --tls-ca /does/not/exist", "context add c --server x --admin x:port", "context use c", "context use", "context remove c"} {
		do(line).want(t, exit.Usage, "")
	}
	do("context add b --server three --admin four --replace").want(t, exit.OK, "replaced\n")
	do("context list").want(t, exit.OK, "a\tfalse\tone\t\ttrue\t"+token+"\nb\ttrue\tthree\tfour\tfalse\t\n")
	if r := do("context list --context A"); !strings.Contains(r.stderr, `"A" does not exist`) {
		t.Errorf("no warning: %+v", r)
	}
	do("context use a").want(t, exit.OK, "selected\n")
	do("context remove a").want(t, exit.OK, "removed\n")
	do("context list").want(t, exit.OK, "b\tfalse\tthree\tfour\tfalse\t\n")
}

func TestContext_ConcurrentAddsKeepEveryEntry(t *testing.T) {
	isolateContexts(t)
	const adds = 16
	var wg sync.WaitGroup
	for i := range adds {
		wg.Go(func() { mortarmq(t, "", "context", "add", fmt.Sprint("c", i), "--server", "one") })
	}
	wg.Wait()
	if r := mortarmq(t, "", "context", "list"); strings.Count(r.stdout, "\n") != adds {
		t.Errorf("after %d adds the list is:\n%s", adds, r.stdout)
	}
}

func TestContext_TokenGoesOnlyToNamedAddresses(t *testing.T) {
	token := isolateContexts(t)
	var leaked atomic.Bool
	otherServer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		leaked.CompareAndSwap(false, r.Header.Get("Authorization") != "")
		w.WriteHeader(http.StatusUnauthorized)
	}))
	defer otherServer.Close()
	named := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Header.Get("Authorization") != "Bearer secret":
			w.WriteHeader(http.StatusUnauthorized)
		case r.URL.Path == "/broker":
			http.Redirect(w, r, otherServer.URL, http.StatusFound)
		default:
			fmt.Fprint(w, "[]")
		}
	}))
	defer named.Close()
	mortarmq(t, "", "context", "add", "a", "--server", harness.LastingAddr(), "--admin", named.URL, "--token-file", token, "--use").want(t, exit.OK, "added\n")
	mortarmq(t, "", "topics", "list", "--json").want(t, exit.OK, "[]\n")
	mortarmq(t, "", "topics", "list", "--admin", otherServer.URL).want(t, exit.Usage, "")
	mortarmq(t, "", "broker", "status").want(t, exit.Refused, "")
	if leaked.Load() {
		t.Error("the token reached an admin port that the context does not name")
	}
}

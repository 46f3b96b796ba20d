package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness"
)

// isolateContexts gives the test an empty configuration directory and returns a token file.
func isolateContexts(t *testing.T) string {
	dir := t.TempDir()
	t.Setenv("XDG_CONFIG_HOME", dir)
	for _, name := range []string{envContext, envServer, envAdmin, envToken, envTLSCA} {
		t.Setenv(name, "")
	}
	token := filepath.Join(dir, "token")
	if err := os.WriteFile(token, []byte("secret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return token
}

func TestContext_AddUseListRemove(t *testing.T) {
	token := isolateContexts(t)
	do := func(line string) result { return mortarmq(t, "", strings.Fields(line)...) }
	do("context list --json").want(t, exitDone, "[]\n")
	do("context add a --server one --tls --token-file "+token).want(t, exitDone, "added\n")
	do("context add b --server two --use").want(t, exitDone, "added\n")
	for _, line := range []string{"context add a --server x", "context add c", "context add c --server x --token t", "context add c/d --server x",
		"context add c --server x --tls-ca /does/not/exist", "context add c --server x --admin x:port", "context use c", "context use", "context remove c"} {
		do(line).want(t, exitUsage, "")
	}
	do("context add b --server three --admin four --replace").want(t, exitDone, "replaced\n")
	do("context list").want(t, exitDone, "a\tfalse\tone\t\ttrue\t"+token+"\nb\ttrue\tthree\tfour\tfalse\t\n")
	if r := do("context list --context A"); !strings.Contains(r.stderr, `"A" does not exist`) {
		t.Errorf("no warning: %+v", r)
	}
	do("context use a").want(t, exitDone, "selected\n")
	do("context remove a").want(t, exitDone, "removed\n")
	do("context list").want(t, exitDone, "b\tfalse\tthree\tfour\tfalse\t\n")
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

func TestContext_FlagsAndEnvironmentWin(t *testing.T) {
	token := isolateContexts(t)
	mortarmq(t, "", "context", "add", "a", "--server", "one,two", "--admin", "adm", "--tls", "--token-file", token, "--use").want(t, exitDone, "added\n")
	mortarmq(t, "", "context", "add", "b", "--server", "three").want(t, exitDone, "added\n")
	for _, c := range []struct{ flags, env, value, want string }{
		{"", envToken, "", "one,two [adm:7190] secret true"},
		{"--server two:7188", envToken, "", "two:7188 [adm:7190] secret true"},
		{"--tls=false --admin other", envToken, "mine", "one,two [other:7190] mine false"},
		{"--server one,other --admin x", envToken, "", "one,other [x:7190]  false"},
		{"--context a --admin x", envServer, "other", "other [x:7190]  false"},
		{"--admin x", envContext, "b", "three [x:7190]  false"},
		{"--context a", envContext, "b", "one,two [adm:7190] secret true"},
	} {
		t.Run(c.flags, func(t *testing.T) {
			t.Setenv(c.env, c.value)
			a := &app{stderr: io.Discard}
			if err := a.root().ParseFlags(strings.Fields(c.flags)); err != nil {
				t.Fatal(err)
			}
			hosts, err := a.adminHosts()
			secret, _ := a.readToken()
			if got := fmt.Sprintf("%s %v %s %v", a.server, hosts, secret.Text, a.tls.on); err != nil || got != c.want {
				t.Errorf("got %q, %v; want %q", got, err, c.want)
			}
		})
	}
}

func TestContext_TokenGoesOnlyToNamedAddresses(t *testing.T) {
	token := isolateContexts(t)
	var leaked atomic.Bool
	stranger := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		leaked.CompareAndSwap(false, r.Header.Get("Authorization") != "")
		w.WriteHeader(http.StatusUnauthorized)
	}))
	defer stranger.Close()
	named := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Header.Get("Authorization") != "Bearer secret":
			w.WriteHeader(http.StatusUnauthorized)
		case r.URL.Path == "/broker":
			http.Redirect(w, r, stranger.URL, http.StatusFound)
		default:
			fmt.Fprint(w, "[]")
		}
	}))
	defer named.Close()
	mortarmq(t, "", "context", "add", "a", "--server", harness.LastingAddr(), "--admin", named.URL, "--token-file", token, "--use").want(t, exitDone, "added\n")
	mortarmq(t, "", "topics", "list", "--json").want(t, exitDone, "[]\n")
	mortarmq(t, "", "topics", "list", "--admin", stranger.URL).want(t, exitUsage, "")
	mortarmq(t, "", "broker", "status").want(t, exitRefused, "")
	if leaked.Load() {
		t.Error("the token reached an admin port that the context does not name")
	}

	a := &app{stderr: io.Discard}
	a.root()
	if err := a.useContext(); err != nil {
		t.Fatal(err)
	}
	if _, err := a.dialTCP(t.Context(), "tcp", stranger.Listener.Addr().String()); err == nil || !strings.Contains(err.Error(), "does not name") {
		t.Errorf("a referral to another address: %v", err)
	}
}

package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
)

func TestAwaitStop_WaitsOnlyForANodeThatTheClusterNeeds(t *testing.T) {
	isolateContexts(t)
	const ok, unavailable = http.StatusOK, http.StatusServiceUnavailable
	node := func(healthy, ready, reserved int) *httptest.Server {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(map[string]int{"/readyz": ready, "/healthz": healthy, "/stop-reservation": reserved}[r.URL.Path])
			fmt.Fprint(w, `{"state": "node 2 is not connected"}`)
		}))
		t.Cleanup(server.Close)
		return server
	}
	whole, needed, unhealthy := node(ok, ok, ok), node(ok, unavailable, ok), node(unavailable, unavailable, ok)
	second, denied := node(ok, ok, unavailable), node(ok, ok, http.StatusForbidden)
	older, closed := node(ok, ok, http.StatusNotFound), node(ok, ok, ok)
	closed.Close()
	silent := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }))
	defer silent.Close()
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "no healthy upstream", unavailable)
	}))
	defer proxy.Close()
	stopping := httptest.NewUnstartedServer(nil)
	stopping.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_ = stopping.Listener.Close()
		w.Header().Set("Connection", "close")
		http.Error(w, `{"state": "stopping"}`, unavailable)
	})
	stopping.Start()
	defer stopping.Close()
	var requests atomic.Int32
	electing := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if requests.Add(1) <= 4 {
			w.WriteHeader(unavailable)
		}
		fmt.Fprint(w, `{"state": "no leader is known"}`)
	}))
	defer electing.Close()
	for _, c := range []struct {
		admin, timeout string
		code           int
		stderr         string
	}{
		{whole.URL, "1m", exit.OK, ""},
		{unhealthy.URL, "6s", exit.OK, "does not serve"},
		{electing.URL, "1m", exit.OK, ""},
		{strings.Replace(needed.URL, "http", "https", 1), "2s", exit.Unreachable, "never responded"},
		{closed.URL, "2s", exit.Unreachable, "never responded"},
		{silent.URL, "1s", exit.Unreachable, "never responded"},
		{proxy.URL, "2s", exit.Unreachable, "never responded"},
		{stopping.URL, "1m", exit.OK, "does not serve"},
		{second.URL, "600ms", exit.Unreachable, "the cluster is not ready"},
		{denied.URL, "1m", exit.Refused, "access denied"},
		{older.URL, "1m", exit.OK, "cannot reserve its stop"},
		{needed.URL, "600ms", exit.Unreachable, "the cluster is not ready"},
		{whole.URL + "," + needed.URL, "1m", exit.Usage, "only the node to stop"},
	} {
		r := mortarmq(t, "", "cluster", "await-stop", "--admin", c.admin, "--timeout", c.timeout)
		isEarly := c.stderr == "" && strings.Contains(r.stderr, "does not serve")
		if r.code != c.code || isEarly || !strings.Contains(r.stderr, c.stderr) {
			t.Errorf("exit code %d, want %d with %q: %s", r.code, c.code, c.stderr, r.stderr)
		}
	}
}

package main

import (
	"archive/zip"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
)

func TestDebugBundle_TakesWhatAnUnhealthyOlderNodeHas(t *testing.T) {
	const health = `{"healthy":false,"state":"a disk write has stalled"}`
	mux := http.NewServeMux()
	mux.HandleFunc("/healthz", func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, health, http.StatusServiceUnavailable)
	})
	mux.HandleFunc("/leader", func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, `{"nodes":3}`) })
	node, other := httptest.NewServer(mux), httptest.NewServer(http.NotFoundHandler())
	defer node.Close()
	defer other.Close()
	file := filepath.Join(t.TempDir(), "b.zip")
	bundle := func(wantCode int, wantText string, args ...string) {
		t.Helper()
		var out strings.Builder
		code := run(t.Context(), append([]string{"debug", "bundle", file}, args...), nil, &out, &out)
		_, err := os.Stat(file)
		if code != wantCode || !strings.Contains(out.String(), wantText) || (err == nil) != (code == exit.OK) {
			t.Fatalf("%v: exit code %d, file error %v, output:\n%s", args, code, err, &out)
		}
	}
	bundle(exit.Usage, "whole seconds", "--admin", node.URL, "--duration", "10ms")
	bundle(exit.Refused, "no node responded", "--admin", other.URL)
	bundle(exit.OK, "the cluster has 3 nodes", "--admin", node.URL)

	archive, err := zip.OpenReader(file)
	if err != nil {
		t.Fatal(err)
	}
	defer archive.Close()
	got, err := fs.ReadFile(archive, strings.ReplaceAll(node.Listener.Addr().String(), ":", "_")+"/health.json")
	if string(got) != health+"\n" {
		t.Errorf("health.json is %q: %v", got, err)
	}

	mux.HandleFunc("/api/v1/latency", func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, `{"detail":"too many measurements"}`, http.StatusServiceUnavailable)
	})
	var out strings.Builder
	args := []string{"debug", "bundle", filepath.Join(t.TempDir(), "refused.zip"), "--admin", node.URL}
	if code := run(t.Context(), args, nil, &out, &out); code != exit.Unreachable ||
		!strings.Contains(out.String(), "too many measurements") {
		t.Errorf("with a refused measurement: exit code %d, output:\n%s", code, &out)
	}
}

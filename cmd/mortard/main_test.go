package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
	"github.com/mortarmq/mortarmq/tests/harness"
)

func TestRun_CheckConfigStartsNothing(t *testing.T) {
	var out, errs bytes.Buffer
	dir := filepath.Join(t.TempDir(), "data")
	path := fixture.File(t, "mortard.json", `{"listen_client": "127.0.0.1:7188", "data_dir": "`+dir+`"}`)
	if err := run(context.Background(), []string{"--config", path, "--check-config"}, &out, &errs); err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(out.String(), "valid") || !strings.Contains(out.String(), dir) {
		t.Errorf("output %q", out.String())
	}
	if _, err := os.Stat(dir); !os.IsNotExist(err) {
		t.Errorf("the data directory was created: %v", err)
	}
}

func TestRun_CheckConfigNamesTheUsersAndSettingsThatChange(t *testing.T) {
	users := filepath.Join(t.TempDir(), "users.json")
	harness.Check(t, os.WriteFile(users, []byte(`{"users": [
		{"name": "worker", "token_digests": ["`+strings.Repeat("1", 64)+`"], "consume": ["orders"]},
		{"name": "billing", "token_digests": ["`+strings.Repeat("2", 64)+`"], "consume": ["orders"], "groups": ["b"]}
	]}`), 0o600))
	var out, errs bytes.Buffer
	harness.Check(t, run(t.Context(), []string{"--auth-file", users, "--check-config"}, &out, &errs))
	for text, want := range map[string]bool{
		`user "worker"`: true, `"groups": ["*"]`: true, `"admin_auth": false`: true, "billing": false, "peer_tls": false,
	} {
		if strings.Contains(errs.String(), text) != want {
			t.Errorf("want %s mentioned: %v\n%s", text, want, &errs)
		}
	}
}

func TestRun_VersionNamesTheBackend(t *testing.T) {
	var out bytes.Buffer
	if err := run(context.Background(), []string{"--version"}, &out, io.Discard); err != nil {
		t.Fatal(err)
	}
	for _, part := range []string{"mortard ", "commit: ", "io backend: ", "go1."} {
		if !strings.Contains(out.String(), part) {
			t.Errorf("%q is missing in %q", part, out.String())
		}
	}
}

func TestRun_TheFatalErrorIsTheLastLine(t *testing.T) {
	var stderr bytes.Buffer
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	harness.Check(t, err)
	defer taken.Close()
	args := []string{"--data-dir", t.TempDir(), "--listen-admin", taken.Addr().String()}
	err = run(t.Context(), args, io.Discard, &stderr)
	if err == nil || !strings.HasSuffix(stderr.String(), "\nmortard: "+err.Error()+"\n") {
		t.Errorf("run returned %v, and the log says:\n%s", err, stderr.String())
	}
}

func TestUnit_DoesNotRestartAfterAUsageError(t *testing.T) {
	unit, err := os.ReadFile("../../deploy/systemd/mortarmq.service")
	harness.Check(t, err)
	if line := fmt.Sprintf("\nRestartPreventExitStatus=%d\n", exitUsage); !strings.Contains(string(unit), line) {
		t.Errorf("the unit lacks %q", line)
	}
}

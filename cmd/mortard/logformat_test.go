package main

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness"
)

// jsonEvents returns the event of each line of a log, which must all be JSON.
func jsonEvents(t *testing.T, log string) (events []string) {
	t.Helper()
	for line := range strings.Lines(log) {
		var record struct{ Time, Level, Msg, Event string }
		if err := json.Unmarshal([]byte(line), &record); err != nil || record.Time == "" || record.Level == "" {
			t.Fatalf("not a record (%v): %s", err, line)
		}
		events = append(events, record.Event)
	}
	return events
}

// stopAtReady is a standard output that stops the broker when it is ready.
type stopAtReady struct {
	text []byte
	stop func()
}

func (s *stopAtReady) Write(p []byte) (int, error) {
	s.text = append(s.text, p...)
	s.stop()
	return len(p), nil
}

func TestRun_WritesOnlyJSONFromStartToStop(t *testing.T) {
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	stdout, stderr := &stopAtReady{stop: stop}, new(bytes.Buffer)
	harness.Check(t, run(ctx, []string{
		"--log-format=JSON", "--log-level=debug", "--data-dir", t.TempDir(), "--listen-client=127.0.0.1:0",
		"--listen-admin=127.0.0.1:0", "--listen-kafka=127.0.0.1:0", "--listen-ws=off",
	}, stdout, stderr))
	if events := jsonEvents(t, string(stdout.text)); !slices.Equal(events, []string{"broker.ready_line"}) {
		t.Errorf("standard output has %s", stdout.text)
	}
	if events := jsonEvents(t, stderr.String()); !slices.Contains(events, "broker.stopped") {
		t.Errorf("the log has:\n%s", stderr)
	}
}

func TestRun_ReportsAFailedStartInTheLogFormat(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	harness.Check(t, err)
	defer taken.Close()
	for _, c := range []struct {
		args, file, variable string
		mention              string
		json                 bool
	}{
		{args: "--log-format json --data-dir DIR --listen-admin TAKEN", mention: "listen_admin", json: true},
		{args: "--shard 2 --log-format json", mention: "--shards", json: true},
		{args: "extra -log-format=json", mention: "extra", json: true},
		{args: "--config DIR/missing --log-format json", mention: "missing", json: true},
		{args: "--shard 2 --config FILE", file: `{"log_format": "json"}`, mention: "--shards", json: true},
		{args: "--config FILE", file: `{"shard": 2, "rack": 1, "log_format": "json"}`, mention: "rack", json: true},
		{args: "--config FILE", file: `{"log_format": "json", oops`, mention: "not valid JSON", json: true},
		{args: "--config FILE", file: `oops`, variable: "json", mention: "one JSON object", json: true},
		{args: "--shard 2", mention: "--shards"},
		{args: "--shard 2 --log-format text", variable: "json", mention: "--shards"},
		{args: "--check-config --shards x", variable: "json", mention: "shards"},
		{args: "--log-format yaml", mention: `log_format is "yaml": use text or json`},
	} {
		t.Run(c.args, func(t *testing.T) {
			dir := t.TempDir()
			file := filepath.Join(dir, "mortard.json")
			harness.Check(t, os.WriteFile(file, []byte(c.file), 0o600))
			if c.variable != "" {
				t.Setenv("MORTAR_LOG_FORMAT", c.variable)
			}
			args := strings.Fields(c.args)
			for i := range args {
				args[i] = strings.NewReplacer("DIR", dir, "FILE", file, "TAKEN", taken.Addr().String()).Replace(args[i])
			}
			var stderr bytes.Buffer
			err := run(t.Context(), args, io.Discard, &stderr)
			log := stderr.String()
			reported := strings.HasPrefix(log, "mortard: ")
			if c.json {
				events := jsonEvents(t, log)
				reported = len(events) > 0 && events[len(events)-1] == "log.fatal_error"
			}
			if err == nil || !reported || !strings.Contains(log, c.mention) {
				t.Errorf("run returned %v, and the log says:\n%s", err, log)
			}
		})
	}
}

package main

import (
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/bench/systems"
)

func TestParse_ExplicitFlagsWinOverQuick(t *testing.T) {
	for _, args := range [][]string{{"--quick", "--warmup-limit", "3s"}, {"--warmup-limit", "3s", "--quick"}} {
		cfg, err := parse(args, io.Discard)
		if err != nil {
			t.Fatal(err)
		}
		if cfg.WarmupLimit != 3*time.Second || cfg.BacklogBytes != 128<<20 {
			t.Errorf("%q: warm-up %v, backlog %d", args, cfg.WarmupLimit, cfg.BacklogBytes)
		}
	}
}

func TestParse_ListsAndSettings(t *testing.T) {
	cfg, err := parse([]string{"--rows", "single-1k,disk-1k", "--set",
		"shards=2,io_backend=pread,metrics_enabled=false", "--out", "x"}, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(cfg.Rows, []string{"single-1k", "disk-1k"}) || cfg.Out != "x" {
		t.Errorf("got %+v", cfg)
	}
	want := map[string]any{"shards": int64(2), "io_backend": "pread", "metrics_enabled": false}
	if !maps.Equal(cfg.MortardSettings, want) {
		t.Errorf("settings %v, want %v", cfg.MortardSettings, want)
	}
}

func TestParse_PeersByNameAndBySystem(t *testing.T) {
	for text, want := range map[string]string{
		"":                 "",
		"rocketmq":         "rocketmq-async,rocketmq-sync,rocketmq-proxy,rocketmq-proxy-sync",
		"nats,kafka-flush": "nats,kafka-flush",
	} {
		cfg, err := parse([]string{"--peers=" + text}, io.Discard)
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(cfg.Peers, ","); got != want {
			t.Errorf("--peers=%s chooses %s, want %s", text, got, want)
		}
	}
	cfg, err := parse([]string{"--peers", "all", "--rounds", "7"}, io.Discard)
	if err != nil || len(cfg.Peers) != len(systems.Peers()) || cfg.Rounds != 7 {
		t.Errorf("got %+v, %v", cfg, err)
	}
}

func TestParse_SelectsSystems(t *testing.T) {
	for _, tt := range []struct{ args, peers, required string }{
		{"", "", ""},
		{"--systems all --peers kafka-flush", "kafka-flush", "kafka-flush"},
		{"--quick --peers rocketmq-sync", "rocketmq-sync", "rocketmq-sync"},
		{"--peers none --rows idle-memory", "", ""},
		{"--systems mortard,kafka", "kafka", "mortard,kafka"},
		{"--peers all", "kafka,kafka-flush,rocketmq-async,rocketmq-sync,kafka-java,kafka-tls,nats," +
			"kafka-share,kafka-share-flush,rocketmq-proxy,rocketmq-proxy-sync,nsq,nsq-flush", ""},
		{"--peers kafka,nats", "kafka,kafka-flush,kafka-java,kafka-tls,nats,kafka-share,kafka-share-flush",
			"kafka,kafka-flush,kafka-tls,kafka-share,kafka-share-flush,nats"},
	} {
		cfg, err := parse(strings.Fields(tt.args), io.Discard)
		if err != nil {
			t.Fatal(err)
		}
		peers := slices.DeleteFunc(systems.Peers(),
			func(p string) bool { return !slices.Contains(slices.Concat(cfg.Systems, cfg.Peers), p) })
		if strings.Join(peers, ",") != tt.peers || strings.Join(cfg.Required, ",") != tt.required {
			t.Errorf("%q: peers %v, required %v", tt.args, peers, cfg.Required)
		}
	}
}

func TestParse_JobsStandsForTheRowsOfAWorkQueue(t *testing.T) {
	cfg, err := parse(strings.Fields("--rows jobs --peers nats --rounds 3 --duration 1s --warmup 500ms"), io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	want := []string{"jobs-flow", "jobs-backlog", "jobs-start"}
	if err := check(*cfg); err != nil || !slices.Equal(cfg.Rows, want) || cfg.LeadIn != 500*time.Millisecond {
		t.Errorf("got %+v and %v", cfg, err)
	}
}

func TestStatusLine_ShowsTheLastLineOnly(t *testing.T) {
	var screen strings.Builder
	status := &statusLine{w: &screen, width: 8}
	for _, text := range []string{"one ", "done\n", "second line"} {
		io.WriteString(status, text)
	}
	if want := eraseLine + "one" + eraseLine + "one done" + eraseLine + "second l"; screen.String() != want {
		t.Errorf("got %q, want %q", screen.String(), want)
	}
}

func TestParse_RefusesNonsense(t *testing.T) {
	for _, tt := range []struct{ args, want string }{
		{"--set shards", "key=value"},
		{"extra", "unexpected argument"},
		{"--peers pulsar", "unknown peer"},
		{"--duration 0", "use more than 0"},
	} {
		if _, err := parse(strings.Fields(tt.args), io.Discard); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: %v", tt.args, err)
		}
	}
}

func TestRun_HelpHasExamples(t *testing.T) {
	var help strings.Builder
	err := run(t.Context(), []string{"--help"}, &help, io.Discard)
	if err != nil || !strings.Contains(help.String(), "make bench BASE=") || !strings.Contains(help.String(), "-rows") {
		t.Errorf("got %v and %s", err, &help)
	}
}

func TestRun_CreatesNothingForABadFlag(t *testing.T) {
	for args, want := range map[string]string{
		"--fast":                             "--help lists the flags",
		"--rows publish-2k":                  `unknown row "publish-2k"`,
		"--rows idle-memory --systems floor": "none of the selected rows",
		"--rounds 0":                         "use 1 or more",
		"--dir /dev/null":                    "not a directory",
		"--base no-such-commit":              "neither a file nor a commit",
	} {
		out := filepath.Join(t.TempDir(), "out")
		err := run(t.Context(), append(strings.Fields(args), "--mortard", "/bin/false", "--out", out), io.Discard,
			io.Discard)
		if _, missing := os.Stat(out); err == nil || !strings.Contains(err.Error(), want) || missing == nil {
			t.Errorf("%s: got %v, and for the results %v", args, err, missing)
		}
	}
}

func TestParse_AMisspelledRowGetsAShortErrorWithTheNearestName(t *testing.T) {
	for typed, meant := range map[string]string{"fualts": "faults", "fault": "faults", "idle-client": "idle-clients"} {
		_, err := parse([]string{"--rows", "publish-1k," + typed}, io.Discard)
		if err == nil || !strings.Contains(err.Error(), `did you mean "`+meant+`"`) || len(err.Error()) > 200 {
			t.Errorf("%s: got %v", typed, err)
		}
	}
}

func TestParse_TailStandsForTheRowsOfTheLongRun(t *testing.T) {
	cfg, err := parse([]string{"--rows", "tail,publish-1k"}, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	want := []string{"tail-1000", "tail-10000", "tail-cluster-1000", "tail-cluster-10000", "publish-1k"}
	if err := check(*cfg); err != nil || !slices.Equal(cfg.Rows, want) {
		t.Errorf("got the rows %v and %v", cfg.Rows, err)
	}
}

func TestRun_ListNamesEveryRowAndSystem(t *testing.T) {
	var list strings.Builder
	if err := run(t.Context(), []string{"--list"}, &list, io.Discard); err != nil {
		t.Fatal(err)
	}
	for _, name := range slices.Concat(rows.Names(), systems.Names()) {
		if !slices.Contains(strings.Fields(list.String()), name) {
			t.Errorf("%s is missing", name)
		}
	}
}

func TestChooseRows_ExpandsPatternsAndKeepsUnknownNames(t *testing.T) {
	want := []string{"fault-leader-pause", "fault-follower-pause", "none-*", "["}
	if got := chooseRows("fault-*-pause,none-*,["); !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
	if got, want := chooseRows("faults"), chooseRows("fault-*"); !slices.Equal(got, want) {
		t.Errorf("faults selects %q, want %q", got, want)
	}
}

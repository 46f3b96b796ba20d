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

	"github.com/mortarmq/mortarmq/bench"
	"github.com/mortarmq/mortarmq/bench/peers"
)

func TestParse_ExplicitFlagsWinOverQuick(t *testing.T) {
	for _, args := range [][]string{{"--quick", "--duration", "3s"}, {"--duration", "3s", "--quick"}} {
		cfg, err := parse(args, io.Discard)
		if err != nil {
			t.Fatal(err)
		}
		if cfg.Duration != 3*time.Second || cfg.Rounds != 1 {
			t.Errorf("%q: duration %v, %d rounds", args, cfg.Duration, cfg.Rounds)
		}
	}
}

func TestParse_ListsAndSettings(t *testing.T) {
	cfg, err := parse([]string{"--workloads", "raw,publish", "--sizes", "10,20", "--set", "shards=2,io_backend=pread,metrics_enabled=false", "--out", "x"}, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(cfg.Workloads, []string{"raw", "publish"}) || !slices.Equal(cfg.Sizes, []int{10, 20}) || cfg.Out != "x" {
		t.Errorf("got %+v", cfg)
	}
	if want := map[string]any{"shards": int64(2), "io_backend": "pread", "metrics_enabled": false}; !maps.Equal(cfg.Broker, want) {
		t.Errorf("settings %v, want %v", cfg.Broker, want)
	}
}

func TestParse_PeersByNameAndBySystem(t *testing.T) {
	for text, want := range map[string]string{
		"":                      "",
		"redis":                 "redis-always,redis-everysec",
		"rabbitmq,redis-always": "redis-always,rabbitmq,rabbitmq-3",
		"nats-r3-always":        "nats-r3-always",
	} {
		cfg, err := parse([]string{"--peers=" + text}, io.Discard)
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(names(cfg.Peers), ","); got != want {
			t.Errorf("--peers=%s chooses %s, want %s", text, got, want)
		}
	}
	cfg, err := parse([]string{"--peers", "all", "--rounds", "7"}, io.Discard)
	if err != nil || len(cfg.Peers) != len(peers.All()) || cfg.Rounds != 7 || !slices.Equal(cfg.OtherSizes, []int{1024}) {
		t.Errorf("got %+v, %v", cfg, err)
	}
}

func TestParse_SelectsWorkloadsAndSystems(t *testing.T) {
	for _, tt := range []struct {
		args           string
		versus, others bool
		java, required string
	}{
		{"", true, false, "", ""},
		{"--systems all --peers kafka-flush", true, false, "kafka-flush", "kafka-flush"},
		{"--quick --peers rocketmq-sync", true, false, "rocketmq-sync", "rocketmq-sync"},
		{"--peers none --rows idle-memory", true, false, "", ""},
		{"--systems mortard,kafka", true, false, "kafka", "mortard,kafka"},
		{"--peers all", true, true, "kafka,kafka-flush,rocketmq-async,rocketmq-sync,kafka-java,kafka-tls", ""},
		{"--peers kafka,nats", true, true, "kafka,kafka-flush,kafka-java,kafka-tls", "kafka,kafka-flush,kafka-tls"},
		{"--peers nats", false, true, "", ""},
		{"--peers none --sizes 100", false, true, "", ""},
		{"--peers none --workloads alone", false, true, "", ""},
	} {
		cfg, err := parse(strings.Fields(tt.args), io.Discard)
		if err != nil {
			t.Fatal(err)
		}
		java := slices.DeleteFunc(bench.VersusPeers(),
			func(p string) bool { return !slices.Contains(slices.Concat(cfg.Versus.Systems, cfg.Versus.Peers), p) })
		if slices.Contains(cfg.Workloads, bench.Versus) != tt.versus ||
			slices.Contains(cfg.Workloads, "publish") != tt.others ||
			strings.Join(java, ",") != tt.java || strings.Join(cfg.Versus.Required, ",") != tt.required {
			t.Errorf("%q: workloads %v, Java brokers %v, required %v", tt.args, cfg.Workloads, java, cfg.Versus.Required)
		}
	}
}

func TestParse_JobsRunOnlyByName(t *testing.T) {
	for args, want := range map[string]string{
		"":                                    "versus",
		"--rows jobs":                         "jobs",
		"--rows jobs --peers nats":            "jobs",
		"--rows jobs,publish-1k --peers nats": "versus,jobs",
	} {
		cfg, err := parse(strings.Fields(args), io.Discard)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := strings.Join(cfg.Workloads, ","), check(*cfg); got != want || err != nil {
			t.Errorf("%q selects %s, want %s: %v", args, got, want, err)
		}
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
		{"--sizes 1KiB", "not a number"},
		{"--set shards", "key=value"},
		{"extra", "unexpected argument"},
		{"--rows jobs --peers kafka", "use --peers nats"},
		{"--peers pulsar", "unknown peer"},
		{"--peers kafka --workloads publish", "add it to --workloads"},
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
	if err := check(*cfg); err != nil || !slices.Equal(cfg.Versus.Rows, want) {
		t.Errorf("got the rows %v and %v", cfg.Versus.Rows, err)
	}
}

func TestRun_ListNamesEveryRowAndWorkload(t *testing.T) {
	var list strings.Builder
	if err := run(t.Context(), []string{"--list"}, &list, io.Discard); err != nil {
		t.Fatal(err)
	}
	for _, name := range slices.Concat(bench.VersusRows(), bench.Workloads) {
		if !slices.Contains(strings.Fields(list.String()), name) {
			t.Errorf("%s is missing", name)
		}
	}
}

func TestChooseRows_ExpandsPatternsAndKeepsUnknownNames(t *testing.T) {
	want := []string{"fault-leader-pause", "fault-follower-pause", "none-*", "[", "jobs"}
	if got := chooseRows("fault-*-pause,none-*,[,jobs"); !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
	if got, want := chooseRows("faults"), chooseRows("fault-*"); !slices.Equal(got, want) {
		t.Errorf("faults selects %q, want %q", got, want)
	}
}

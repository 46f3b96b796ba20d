//go:build interop

package kafka

import (
	"bufio"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/mortarmq/mortarmq/tests/harness/jvm"
	"github.com/mortarmq/mortarmq/tests/internal/site"
)

// surviveWith is survive for a program that prints its jobs, and runs until the test's context ends.
func (j *jobBoard) surviveWith(worker *exec.Cmd) {
	var log strings.Builder
	worker.Stderr = &log
	out, err := worker.StdoutPipe()
	check(j.t, err)
	check(j.t, worker.Start())
	var ended context.CancelFunc
	j.ctx, ended = context.WithCancel(j.ctx)
	inBackground(j.t, func(context.Context) {
		defer ended()
		for lines := bufio.NewScanner(out); lines.Scan(); {
			j.finish(lines.Text())
		}
		err := worker.Wait()
		j.t.Logf("the worker has ended: %v\n%.4000s", err, &log)
	})
	j.survive()
}

func TestSoakShareGroup_JavaThroughChangesOfLeader(t *testing.T) {
	j := startJobBoard(t)
	program, err := jvm.Compile(j.ctx, "testdata/ShareWorker.java")
	check(t, err)
	j.surviveWith(program.Command(t.Context(), j.follower, j.caFile))
}

func TestSoakShareGroup_LibrdkafkaThroughChangesOfLeader(t *testing.T) {
	j := startJobBoard(t)
	j.surviveWith(exec.CommandContext(t.Context(), currentPython, "testdata/shareworker.py", j.follower, j.caFile))
}

func TestInteropShareGroup_SameScenarioAsKafka(t *testing.T) {
	t.Parallel()
	const round = "[bad#1, flaky#1, flaky#2, good#1, poison#1, poison#2, poison#3, slow#1, slow#1]\n"
	const want = round + round + "[a, b, crash#1, crash#2, crash#3]\n"
	program, err := jvm.Compile(t.Context(), "testdata/ShareScenario.java")
	check(t, err)
	for name, start := range map[string]func(*testing.T) string{
		"Kafka":    startApacheKafka,
		"MortarMQ": func(t *testing.T) string { return startCluster(t).KafkaAddrs() },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, addr := longContext(t), start(t)
			createTopic(ctx, t, kadm.NewClient(newClient(t, addr)), shareTopic, 1)
			got, err := program.Output(ctx, addr)
			if check(t, err); got != want {
				t.Errorf("the deliveries were\n%swant\n%s", got, want)
			}
		})
	}
}

func TestInteropShareGroup_QuickStart(t *testing.T) {
	t.Parallel()
	guide, err := os.ReadFile(filepath.Join(root, "docs/guides/kafka-share-groups.md"))
	check(t, err)
	classpath, err := jvm.Classpath()
	check(t, err)
	b, dir := startBroker(t, nil), t.TempDir()
	check(t, os.Symlink(filepath.Dir(classpath), filepath.Join(dir, "libs")))
	_, text, _ := strings.Cut(strings.ReplaceAll(string(guide), "127.0.0.1:9092", b.addr), "\n## Quick start\n")
	text, _, _ = strings.Cut(text, "\n## ")
	var script, want string
	for _, m := range regexp.MustCompile("(?ms)^```(\\w+) ?(\\S*)\n(.*?)^```").FindAllStringSubmatch(text, -1) {
		if m[1] == "sh" {
			script += m[3]
		} else {
			check(t, os.WriteFile(filepath.Join(dir, m[2]), []byte(m[3]), 0o600))
		}
	}
	for _, m := range regexp.MustCompile(`(?m)^# => (.*)`).FindAllStringSubmatch(script, -1) {
		want += "(?s:.*)" + regexp.QuoteMeta(m[1])
	}
	cmd := exec.CommandContext(longContext(t), "bash", "-euo", "pipefail", "-c", script)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "PATH="+filepath.Dir(site.Program(t, "mortarmq"))+":"+os.Getenv("PATH"),
		"KAFKA_HOME="+dir, "MORTAR_SERVER="+b.Addrs(), "MORTAR_ADMIN="+b.AdminAddrs())
	if got := output(t, cmd); want == "" || !regexp.MustCompile(want).MatchString(got) {
		t.Errorf("the quick start printed\n%s\nwant %s", got, want)
	}
}

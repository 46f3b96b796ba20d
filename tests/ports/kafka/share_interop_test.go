//go:build interop

package kafka

import (
	"bufio"
	"context"
	"os/exec"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/mortarmq/mortarmq/tests/harness/jvm"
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
			check(t, err)
			if got != want {
				t.Errorf("the deliveries were\n%swant\n%s", got, want)
			}
		})
	}
}

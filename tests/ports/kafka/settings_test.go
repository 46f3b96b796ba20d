package kafka

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestTopicSettings_AreTheSameForKafkaAndTheCommandLine(t *testing.T) {
	t.Parallel()
	b := startBroker(t, nil)
	admin := kadm.NewClient(newClient(t, b.addr))
	_, err := admin.CreateTopic(b.ctx, 1, -1, map[string]*string{"cleanup.policy": new("compact"), "retention.ms": new("-1")}, "t")
	check(t, err)
	update := exec.CommandContext(b.ctx, site.Program(t, "mortarmq"),
		"topics", "update", "t", "--retention", "7d", "--kafka-config", "segment.ms=5", "--server", b.Addrs())
	if out, err := update.CombinedOutput(); err != nil || !strings.Contains(string(out), "retention removes nothing") {
		t.Errorf("update: %v\n%s", err, out)
	}
	_, err = admin.AlterTopicConfigs(b.ctx, []kadm.AlterConfig{{Name: "flush.ms", Value: new("9")}}, "t")
	check(t, err)

	described := b.cli("topics", "describe", "t")
	configs, err := admin.DescribeTopicConfigs(b.ctx, "t")
	check(t, err)
	reported := map[string]string{}
	for _, c := range configs[0].Configs {
		reported[c.Key] = c.MaybeValue()
	}
	for name, value := range map[string]string{"retention.ms": "604800000", "cleanup.policy": "compact", "segment.ms": "5", "flush.ms": "9"} {
		line := "kafka_config\t" + name + "=" + value + "\n"
		if name == "retention.ms" {
			line = "retention_ms\t" + value + "\n"
		}
		if reported[name] != value || !strings.Contains(described, line) {
			t.Errorf("%s should be %s. Kafka reports %q, and the command line:\n%s", name, value, reported[name], described)
		}
	}
}

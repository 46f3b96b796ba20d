package kafka

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// benchCommand runs mortarmq bench --kafka against one cluster.
type benchCommand struct {
	t     *testing.T
	addrs string
}

func (b benchCommand) args(flags string) []string {
	return append([]string{"bench", "--kafka", b.addrs, "--timeout", await.Limit.String()}, strings.Fields(flags)...)
}

// expect checks the exit code, and that each of wants is in one of the outputs.
func (b benchCommand) expect(code int, flags string, wants ...string) {
	b.t.Helper()
	stdout, stderr, got := site.Run(b.t, "", site.Program(b.t, "mortarmq"), b.args(flags)...)
	lacks := func(want string) bool { return !strings.Contains(stdout+stderr, want) }
	if got != code || slices.ContainsFunc(wants, lacks) {
		b.t.Errorf("exit code %d, want %d and %q", got, code, wants)
	}
	b.t.Logf("%s\n%s%s", flags, stderr, stdout)
}

// interrupt sends SIGINT to a run that has published to all of its partitions. Each of rows must match a line.
func (b benchCommand) interrupt(admin *kadm.Client, topic, flags string, rows ...string) {
	var said strings.Builder
	cmd := exec.CommandContext(longContext(b.t), site.Program(b.t, "mortarmq"),
		b.args(flags+" --topic "+topic)...)
	cmd.Stdout, cmd.Stderr = &said, &said
	check(b.t, cmd.Start())
	await.True(b.t, "the last partition has messages", func() bool {
		ends, _ := admin.ListEndOffsets(b.t.Context(), topic) // it fails until the topic exists
		return ends[topic][3].Offset > 8                      // beyond a first turn, which may not have been acknowledged
	})
	check(b.t, cmd.Process.Signal(os.Interrupt))
	if err := cmd.Wait(); cmd.ProcessState.ExitCode() != 1 || !strings.Contains(said.String(), "interrupted") {
		b.t.Errorf("after SIGINT: %v\n%s", err, &said)
	}
	for _, row := range rows {
		if !regexp.MustCompile(`(?m)^` + row).MatchString(said.String()) {
			b.t.Errorf("after SIGINT, no line matches %q:\n%s", row, &said)
		}
	}
}

// checkBench runs every kind of load against a broker, whose default for flushing the command must describe so.
func checkBench(t *testing.T, addrs, flushing string) {
	ctx, b := longContext(t), benchCommand{t, addrs}
	admin := kadm.NewClient(newClient(t, addrs, kgo.MetadataMinAge(10*time.Millisecond)))
	const foreign = "bench" // the name of an application's topic and group
	_, err := admin.CreateTopic(ctx, 1, 1, nil, foreign)
	check(t, err)
	var position kadm.Offsets
	position.AddOffset(foreign, 0, 0, -1)
	await.Until(t, "the group exists", func() error { return admin.CommitAllOffsets(ctx, foreign, position) })

	b.expect(0, "--messages 3000", "publish\t3000\t", "consume\t3000\t", "4 partitions", "acks=all", flushing)
	b.expect(0, "--rate 500 --duration 100ms --consume --partitions 2 --replication-factor 1 "+
		"--kafka-config flush.messages=1", "publish\t50\t", "deliver\t50\t", "2 partitions", "OK: yes")
	dir := t.TempDir()
	b.expect(0, "--messages 1 --duration 50ms --report "+dir, "deliver\t50\t")
	page, err := os.ReadFile(filepath.Join(dir, "report.html"))
	if err != nil || !strings.Contains(string(page), flushing) || !strings.Contains(string(page), "<svg") {
		t.Errorf("got %v and the page %s", err, page)
	}
	b.expect(2, "--topic "+foreign, "already exists")
	b.expect(4, "--kafka-config retention.ms=soon", "INVALID_CONFIG", "retention.ms")
	b.expect(4, "--messages 1 --size 8KiB --kafka-config max.message.bytes=4096", "lower --size")
	b.expect(0, "--messages 20000 --kafka-config max.message.bytes=2048", "consume\t20000\t", "max.message.bytes=2048")
	b.expect(0, "--messages 5 --size 4000 --kafka-config max.message.bytes=4096", "consume\t5\t")
	const noneFailed = `\t\d+(\t[\d.]+){3}\t0\t`
	b.interrupt(admin, "bench.paced", "--rate 1000 --size 16KiB --duration 2m --consume",
		"publish"+noneFailed, "deliver"+noneFailed)
	b.interrupt(admin, "bench.fast", "--messages 1000000000 --size 0 --kafka-config max.message.bytes=512",
		`publish\t\d{1,9}\t`)

	await.Until(t, "only the application's topic and group are left", func() error {
		topics, topicsErr := admin.ListTopics(ctx)
		groups, groupsErr := admin.ListGroups(ctx)
		left := slices.DeleteFunc(append(topics.Names(), groups.Groups()...), func(name string) bool {
			return !strings.HasPrefix(name, "bench")
		})
		if !slices.Equal(left, []string{foreign, foreign}) {
			return errors.Join(fmt.Errorf("the broker has %q", left), topicsErr, groupsErr)
		}
		return nil
	})
}

// compareScenarios runs the same check against Apache Kafka.
func TestBenchCommand_RunsEveryLoadAndLeavesNothing(t *testing.T) {
	t.Parallel()
	checkBench(t, startCluster(t).KafkaAddrs(), "MortarMQ always flushes")
}

func TestBenchCommand_ExplainsAWrongAddressOrLogin(t *testing.T) {
	t.Parallel()
	const token = "the token of the test"
	dir, ca, f := t.TempDir(), testca.New(t), site.Prepare(t, site.Options{Kafka: true})
	check(t, os.WriteFile(filepath.Join(dir, "right"), []byte(token+"\n"), 0o600))
	check(t, os.WriteFile(filepath.Join(dir, "wrong"), []byte("wrong\n"), 0o600))
	config := f.Nodes[0].Config
	config["tls_cert_file"], config["tls_key_file"] = ca.Issue("broker", f.Site.Host)
	config["auth_token_digests"] = []string{fmt.Sprintf("%x", sha256.Sum256([]byte(token)))}
	b := benchCommand{t, f.KafkaAddrs()}
	b.expect(3, "", "cannot reach the broker at "+b.addrs, "check --kafka")

	f.Start().AwaitFeatures()
	secure := "--messages 10 --kafka-tls-ca " + ca.File
	login := secure + " --kafka-sasl plain --kafka-user test --kafka-password-file " + dir
	b.expect(0, login+"/right", "consume\t10\t")
	b.expect(4, login+"/wrong", "the broker refused the login")
	b.expect(3, secure, "--kafka-sasl")
	b.expect(3, "", "--kafka-tls")
	b.expect(3, "--kafka-tls", "certificate")
	benchCommand{t, f.Nodes[0].ClientAddr}.expect(3, secure, "check --kafka")
	for flags, want := range map[string]string{
		"--tls":                  "does not apply to --kafka",
		"--kafka-sasl plain":     "MORTAR_KAFKA_PASSWORD",
		"--kafka-config flush":   "name=value",
		"--partitions 0":         "--partitions must be",
		"--replication-factor 0": "--replication-factor must be",
	} {
		b.expect(2, flags, want)
	}
}

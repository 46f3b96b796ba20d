package docs

import (
	"bufio"
	"fmt"
	"net"
	"os"
	"os/exec"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/mortartest"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func listening(addr string) bool {
	conn, err := net.Dial("tcp", addr)
	return err == nil && conn.Close() == nil
}

func TestMortartest_ParallelBrokersDeliverWhatNewMessageMakesAndEnd(t *testing.T) {
	t.Setenv("MORTARTEST_MORTARD", site.Mortard())
	t.Setenv("MORTAR_CONFIG", "/must/be/ignored.json")
	for name, record := range map[string]client.Record{
		"empty": {},
		"null":  {Properties: client.Properties{NullValue: true, EmptyKey: true}},
		"full": {Key: []byte("k"), Value: []byte("v"), Redriven: true, Properties: client.Properties{
			Tag: "tag", ID: "id", Time: time.Now(), Headers: []client.Header{{Name: "null"}}}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var b *mortartest.Broker
			t.Cleanup(func() { // runs after the broker's cleanup
				if b != nil && listening(b.Addr()) {
					t.Error("the broker outlived its test")
				}
			})
			b = mortartest.Start(t)
			ctx, c, topic, kafka := site.Context(t), b.Client(), b.Topic(1), b.KafkaAddr()
			p, err := c.NewProducer(ctx, topic, client.ProducerOptions{})
			harness.Check(t, err)
			_, err = p.Send(ctx, record)
			harness.Check(t, err)
			b.Restart()
			if !listening(kafka) {
				t.Error("the Kafka address has changed")
			}
			consumer, err := c.NewConsumer(ctx, topic, "g", client.ConsumerOptions{})
			harness.Check(t, err)
			var delivered [1]*client.Message
			_, err = consumer.Receive(ctx, delivered[:])
			harness.Check(t, err)
			made, _ := mortartest.NewMessage(t, record)
			content := func(m *client.Message) []any {
				return []any{m.Key, m.Value, m.Sequence, m.Attempt, m.Redriven, m.Properties()}
			}
			if got, want := content(made), content(delivered[0]); !reflect.DeepEqual(got, want) {
				t.Errorf("NewMessage made %#v, but the broker delivered %#v", got, want)
			}
		})
	}
}

func TestMortartest_CleansUpOnASharedBroker(t *testing.T) {
	f := site.Start(t, site.Options{})
	t.Setenv("MORTARTEST_SERVER", f.Addrs())
	topics := func() int {
		var list []any
		harness.Check(t, f.Broker().FetchJSON("/topics", &list))
		return len(list)
	}
	t.Run("user", func(t *testing.T) {
		mortartest.Start(t).Topic(1)
		await.Equal(t, "the topic exists", 1, topics)
	})
	await.Equal(t, "the topic is deleted", 0, topics)
}

// The test runs itself as a user's test that fails or is killed.
func TestMortartest_ExplainsFailuresAndEndsWithAKilledTest(t *testing.T) {
	if flag := os.Getenv("BROKER_FLAG"); flag != "" {
		fmt.Println(mortartest.Start(t, flag).Addr())
		time.Sleep(await.Limit)
		return
	}
	t.Parallel()
	child := func(mortard, flag string) *exec.Cmd {
		cmd := exec.CommandContext(site.Context(t), os.Args[0], "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), "MORTARTEST_MORTARD="+mortard, "BROKER_FLAG="+flag, "TMPDIR="+t.TempDir())
		return cmd
	}
	for mortard, want := range map[string]string{"missing": "go install", site.Mortard(): "did you mean --shards"} {
		out, err := child(mortard, "--shard=1").CombinedOutput()
		if err == nil || !strings.Contains(string(out), want) {
			t.Errorf("want a failure with %q, got %v:\n%s", want, err, out)
		}
	}
	cmd := child(site.Mortard(), "--shards=1")
	out, err := cmd.StdoutPipe()
	harness.Check(t, err)
	harness.Check(t, cmd.Start())
	lines := bufio.NewScanner(out)
	if !lines.Scan() || !listening(lines.Text()) {
		t.Errorf("no broker at %q", lines.Text())
	}
	harness.Check(t, cmd.Process.Kill())
	_ = cmd.Wait()
	await.True(t, "the broker has ended", func() bool { return !listening(lines.Text()) })
}

func TestMortartest_LinksOnlyTheModulesOfTheClient(t *testing.T) {
	t.Parallel()
	modules := func(pkg string) map[string]bool {
		out, stderr, code := site.Run(t, "", "go", "list", "-deps", "-f", "{{with .Module}}{{.Path}}{{end}}", root+pkg)
		if code != 0 {
			t.Fatal(stderr)
		}
		set := map[string]bool{}
		for name := range strings.FieldsSeq(out) {
			set[name] = true
		}
		return set
	}
	if got, want := modules("/client/mortartest"), modules("/client"); !reflect.DeepEqual(got, want) {
		t.Errorf("mortartest links %v, the client %v", got, want)
	}
}

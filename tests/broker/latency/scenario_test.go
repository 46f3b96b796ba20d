package latency

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/sickdisk"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// The names of the applications.
var (
	nonKafkaProducers = []string{"native", "websocket", "http", "rocketmq"}
	producers         = append([]string{"kafka"}, nonKafkaProducers...)
	// workers use work queues.
	workers   = []string{"native", "websocket", "share", "http", "rocketmq"}
	consumers = append([]string{"kafka"}, workers...)
)

// prepareListeners prepares a broker with all listeners. It has the users root and monitor, and one for each
// application, with grants on its own topic and the given quotas.
func prepareListeners(t *testing.T, o site.Options, quotas map[string]any) *site.Fixture {
	// Compiling the command can take over a minute, and some waits change their meaning after that long.
	site.Program(t, "mortarmq")
	digests := func(token string) []string { return []string{fmt.Sprintf("%x", sha256.Sum256([]byte(token)))} }
	users := []map[string]any{{"name": "monitor", "token_digests": digests("monitor"), "monitor": true}}
	for _, name := range consumers {
		own := []string{name}
		user := map[string]any{"name": name, "token_digests": digests(name), "publish": own, "consume": own}
		maps.Copy(user, quotas)
		users = append(users, user)
	}
	text, err := json.Marshal(map[string]any{"users": users})
	harness.Check(t, err)
	file := fixture.File(t, "users.json", text)
	o.Kafka, o.WebSocket, o.RocketMQ = true, true, true
	o.Admin.Token = "root"
	f := site.Prepare(t, o)
	for _, n := range f.Site.AllNodes() {
		maps.Copy(n.Config, site.Config{"auth_file": file, "auth_token_digests": digests("root")})
	}
	if o.Controller {
		f.Site.Controller.Env = []string{"MORTAR_TOKEN=root"}
	}
	return f
}

func measureAs(t *testing.T, f *site.Fixture, user string, args ...string) report {
	t.Helper()
	return measure(t, append([]string{"--admin", f.AdminAddrs(), "--token", user, "--duration", "1s"}, args...)...)
}

func runAsRoot(t *testing.T, f *site.Fixture, args ...string) {
	t.Helper()
	args = append(args, "--server", f.Addrs(), "--token", "root", "--timeout", await.Limit.String())
	if _, stderr, code := site.Run(t, "", site.Program(t, "mortarmq"), args...); code != 0 {
		t.Fatalf("%v: exit code %d: %s", args, code, stderr)
	}
}

// scenario is what one application does to a broker.
type scenario struct {
	t          *testing.T
	f          *site.Fixture
	root       *client.Client
	name, addr string
	app        application
	// disk is nil unless the broker's can be throttled.
	disk *sickdisk.Throttled

	ctx     context.Context
	cancel  context.CancelFunc
	running sync.WaitGroup
	// lastErr is for the message of a failed test. Many scenarios expect errors.
	lastErr atomic.Pointer[error]
	handled atomic.Int64
}

// newScenario creates the application's topic. With a controller it is a spread topic, which g1 defines.
func newScenario(t *testing.T, f *site.Fixture, name, topicSettings string) *scenario {
	s := &scenario{t: t, f: f, name: name, root: site.Dial(t, f.Addrs(), client.WithToken("root"))}
	s.app, s.addr = newApplication(name, f.Nodes[0])
	s.ctx, s.cancel = context.WithCancel(t.Context())
	s.lastErr.Store(new(error))
	t.Cleanup(s.stop)
	if controller := f.Site.Controller; controller != nil {
		_, err := controller.Run(s.ctx, "topics", "create", name, "--partitions", "2", "--groups", "g1,g0")
		harness.Check(t, err)
		return s
	}
	_, err := s.root.Declare(s.ctx, name, client.DeclareOptions{Partitions: 1, Settings: []byte(topicSettings)})
	harness.Check(t, err)
	return s
}

func (s *scenario) stop() {
	s.cancel()
	s.running.Wait()
}

// repeat calls step in the background, with pauses, until the scenario stops.
func (s *scenario) repeat(step func() error) {
	s.running.Go(func() {
		for s.ctx.Err() == nil {
			s.lastErr.Store(new(step()))
			_ = ctxtime.Sleep(s.ctx, 200*time.Millisecond)
		}
	})
}

// createGroup does nothing for a classic Kafka group, which its consumer creates.
func (s *scenario) createGroup(settings string) {
	if s.name != "kafka" {
		_, err := s.root.DeclareGroup(s.ctx, s.name, s.name, client.GroupOptions{Settings: []byte(settings)})
		harness.Check(s.t, err)
	}
}

// store publishes count copies of a record as root.
func (s *scenario) store(count int, record client.Record) {
	p, err := s.root.NewProducer(s.ctx, s.name, client.ProducerOptions{DeliveryTimeout: await.Limit})
	harness.Check(s.t, err)
	for range count - 1 {
		p.SendAsync(s.ctx, record)
	}
	_, err = p.Send(s.ctx, record)
	harness.Check(s.t, err)
}

func (s *scenario) keepPublishing(size int) {
	value := bytes.Repeat([]byte("x"), size)
	s.repeat(func() error { return s.app.publish(s.ctx, value) })
}

// keepConsuming starts a consumer that needs some time for each message.
func (s *scenario) keepConsuming(each time.Duration) {
	s.repeat(func() error {
		return s.app.consume(s.ctx, func() {
			_ = ctxtime.Sleep(s.ctx, each)
			s.handled.Add(1)
		})
	})
}

func (s *scenario) kafkaAsRoot(options ...kgo.Opt) *kgo.Client {
	c, err := kafkaApp{"root", s.f.Nodes[0].KafkaAddr}.connect(options...)
	harness.Check(s.t, err)
	s.t.Cleanup(c.Close)
	return c
}

// openTransaction leaves a message in an open Kafka transaction of root, whose id is "txn-" and the topic.
func (s *scenario) openTransaction() {
	c := s.kafkaAsRoot(kgo.TransactionalID("txn-"+s.name), kgo.TransactionTimeout(10*time.Minute))
	harness.Check(s.t, c.BeginTransaction())
	harness.Check(s.t, c.ProduceSync(s.ctx, &kgo.Record{Topic: s.name}).FirstErr())
}

// commitOnce returns a member of a Kafka group that has committed one message, and commits no more by itself.
func (s *scenario) commitOnce(group string, options ...kgo.Opt) *kgo.Client {
	s.store(1, job)
	options = append(options, kgo.ConsumerGroup(group), kgo.ConsumeTopics(s.name), kgo.AutoCommitInterval(time.Hour))
	c := s.kafkaAsRoot(options...)
	harness.Check(s.t, c.CommitRecords(s.ctx, c.PollRecords(s.ctx, 1).Records()...))
	return c
}

// keepPreparing prepares count transactions at a time, and never ends them.
func (s *scenario) keepPreparing(count, size int) {
	p, err := s.root.NewTxProducer(s.ctx, s.name, s.name, client.TxProducerOptions{})
	harness.Check(s.t, err)
	s.repeat(func() (err error) {
		for i := 0; i < count && err == nil; i++ {
			_, err = p.Prepare(s.ctx, client.Record{Value: make([]byte, size)})
		}
		return err
	})
}

package logins

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testissuer"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// workers each have a work queue. They log "got VALUE ATTEMPT" for a message, and acknowledge it once the file release
// exists.
type workers struct {
	*rig
	dir, release string
	publishers   map[string]func(value string)
	// reconnecting are the topics of Kafka workers. An outage ends their connections, so they may get a message again.
	reconnecting []string
}

func newWorkers(r *rig) *workers {
	dir := r.t.TempDir()
	return &workers{r, dir, filepath.Join(dir, "release"), map[string]func(string){}, nil}
}

// token is the workers' token source.
func (w *workers) token(context.Context) (string, error) {
	if w.id.TokensDown.Load() {
		return "", errors.New("the issuer is down")
	}
	return w.id.Token("shop", testissuer.Lifetime), nil
}

func (w *workers) pause() bool {
	time.Sleep(100 * time.Millisecond)
	return w.ctx.Err() == nil
}

// awaitToken is for clients that send a token with each call.
func (w *workers) awaitToken() string {
	for w.id.TokensDown.Load() && w.pause() {
	}
	return w.id.Token("shop", testissuer.Lifetime)
}

func (w *workers) background(f func()) {
	var running sync.WaitGroup
	running.Go(f)
	w.t.Cleanup(running.Wait)
}

type handler func(value string, attempt int)

// run repeats step on a goroutine.
func (w *workers) run(topic string, step func(handler) error) {
	w.publishers[topic] = w.queue(topic)
	log, err := os.Create(filepath.Join(w.dir, topic))
	check(w.t, err)
	handle := func(value string, attempt int) {
		fmt.Fprintln(log, "got", value, attempt)
		for _, err := os.Stat(w.release); err != nil && w.pause(); _, err = os.Stat(w.release) {
		}
	}
	w.background(func() {
		defer log.Close()
		for w.pause() {
			if err := step(handle); err != nil {
				fmt.Fprintln(log, err)
			}
		}
	})
}

func (w *workers) launch(topic string, cmd *exec.Cmd, env ...string) {
	w.publishers[topic] = w.queue(topic)
	cmd.Env = append(append(site.Environ(), env...), "RELEASE="+w.release, "ISSUER="+w.id.URL, "CA="+w.ca.File)
	p, err := site.StartProcess(cmd, filepath.Join(w.dir, topic))
	check(w.t, err)
	p.EndWith(w.t)
}

// deliver publishes a value to every worker, and waits until they have logged exactly want.
func (w *workers) deliver(value, want string) {
	for _, publish := range w.publishers {
		publish(value)
	}
	for topic := range w.publishers {
		await.Until(w.t, "the worker on "+topic+" has "+want, func() error {
			log, _ := os.ReadFile(filepath.Join(w.dir, topic))
			lines := regexp.MustCompile(`(?m)^got .*`).FindAllString(string(log), -1)
			if slices.Contains(w.reconnecting, topic) {
				lines = slices.Compact(lines)
			}
			got := strings.Join(lines, ", ")
			switch err := fmt.Errorf("its log is:\n%s", log); {
			case got == want:
				return nil
			case strings.HasPrefix(want, got):
				return err
			default:
				return await.Permanent(err)
			}
		})
	}
}

// holdThrough has every worker hold a message during events, and checks that this costs no attempt.
func (w *workers) holdThrough(events func()) {
	w.deliver("first", "got first 1")
	events()
	check(w.t, os.WriteFile(w.release, nil, 0o600))
	w.awaitAcknowledged(1)
	w.deliver("second", "got first 1, got second 1")
	w.awaitAcknowledged(2)
	w.t.Logf("%v renewals, %v expired connections, %v failed fetches", w.sum("mortarmq_oidc_renewed_total"),
		w.sum("mortarmq_oidc_expired_total"), w.sum("mortarmq_oidc_fetch_failures_total"))
	w.checkNoSecrets()
}

func (w *workers) awaitAcknowledged(n uint64) {
	for topic := range w.publishers {
		await.Equal(w.t, "the worker on "+topic+" has acknowledged", n, func() uint64 {
			sums, _ := w.Node(w.Leader()).GroupStats(topic, group)
			return sums.Acknowledged
		})
	}
}

// rotateThenHideKeys lasts for one token. Then every node has the new key, and is made to fetch keys in vain.
func (w *workers) rotateThenHideKeys() {
	logIn := func(n *site.Node, token string) error { return connect(w.dialTLS(n.ClientAddr, w.tls), token) }
	w.id.Rotate()
	lapsed := time.After(testissuer.Lifetime)
	foreign := testissuer.New(w.t).Sign("shop", testissuer.Claims{"iss": w.id.URL})
	<-lapsed
	for _, n := range w.Nodes {
		await.Until(w.t, "the new key is accepted", func() error { return logIn(n, w.id.Sign("shop", nil)) })
	}
	w.id.KeysDown.Store(true)
	for _, n := range w.Nodes {
		w.refused("an unknown key", logIn(n, foreign), "KEYS_UNAVAILABLE")
	}
}

func (w *workers) awaitFailingIssuers() {
	await.Equal(w.t, "all nodes report the outage", 3, func() float64 { return w.sum("mortarmq_oidc_issuers_failing") })
}

func TestWorkers_OutliveTheirTokensAndAnOutageOfTheIssuer(t *testing.T) {
	t.Parallel()
	w := newWorkers(start(t, false))
	c := site.Dial(t, w.follower.ClientAddr, client.WithTLS(w.tls), client.WithTokenSource(w.token))
	w.run("go", func(handle handler) error {
		k, err := c.NewConsumer(w.ctx, "go", group, client.ConsumerOptions{})
		if err != nil {
			return err
		}
		return k.Run(w.ctx, func(_ context.Context, m *client.Message) error {
			handle(string(m.Value), int(m.Attempt))
			return nil
		})
	})
	w.run("http", w.httpStep)
	rocket := w.rocketMQ(w.tls)
	w.run("rocketmq", func(handle handler) error { return w.rocketMQStep(rocket, handle) })
	w.runKafka()
	w.launchCommandLine()
	w.launchJavaScript()
	w.queue("out")
	p, err := c.NewProducer(w.ctx, "out", client.ProducerOptions{})
	check(t, err)

	w.holdThrough(func() {
		w.rotateThenHideKeys()
		w.id.TokensDown.Store(true)
		time.Sleep(testissuer.Lifetime + time.Second) // now every token has expired
		w.awaitFailingIssuers()
		sent := make(chan error, 1)
		check(t, p.SendFunc(w.ctx, client.Record{Value: []byte("x")}, func(_ client.Result, err error) { sent <- err }))
		select {
		case err := <-sent:
			t.Fatalf("a publish with an expired token ended with %v", err)
		case <-time.After(500 * time.Millisecond):
		}
		w.id.TokensDown.Store(false)
		check(t, <-sent)
	})
}

func (w *workers) runKafka() {
	bearer := oauth.Oauth(func(ctx context.Context) (oauth.Auth, error) {
		token, err := w.token(ctx)
		return oauth.Auth{Token: token}, err
	})
	consumer := sync.OnceValue(func() *kgo.Client { // once the work queue exists
		return w.kafka(w.follower.KafkaAddr, w.tls, kgo.SASL(bearer), kgo.ShareGroup(group), kgo.ConsumeTopics("kafka"))
	})
	w.reconnecting = []string{"kafka"}
	w.run("kafka", func(handle handler) error {
		fetched := consumer().PollFetches(w.ctx)
		fetched.EachRecord(func(r *kgo.Record) { handle(string(r.Value), int(r.DeliveryCount())) })
		return fetched.Err()
	})
}

func (w *workers) httpStep(handle handler) error {
	const path = "/api/v1/topics/http/groups/" + group
	var received struct {
		Messages []struct {
			Receipt, Value string
			Attempt        int
		}
	}
	err := w.http(w.awaitToken(), "POST", path+"/receive?lease_ms=300000", "", &received)
	for _, m := range received.Messages {
		handle(m.Value, m.Attempt)
		err = w.http(w.awaitToken(), "POST", path+"/ack", fmt.Sprintf(`{"receipts": [%q]}`, m.Receipt), nil)
	}
	return err
}

func (w *workers) rocketMQStep(c pb.MessagingServiceClient, handle handler) error {
	topic, group := &pb.Resource{Name: "rocketmq"}, &pb.Resource{Name: group}
	stream, err := c.ReceiveMessage(w.accessKey(w.awaitToken()), &pb.ReceiveMessageRequest{
		Group: group, MessageQueue: &pb.MessageQueue{Topic: topic}, BatchSize: 1,
		InvisibleDuration: durationpb.New(5 * time.Minute), LongPollingTimeout: durationpb.New(2 * time.Second),
	})
	for err == nil {
		var r *pb.ReceiveMessageResponse
		if r, err = stream.Recv(); r.GetMessage() != nil {
			properties := r.GetMessage().SystemProperties
			handle(string(r.GetMessage().Body), int(properties.GetDeliveryAttempt()))
			entries := []*pb.AckMessageEntry{{ReceiptHandle: properties.GetReceiptHandle()}}
			ack := &pb.AckMessageRequest{Topic: topic, Group: group, Entries: entries}
			err = statusOf(c.AckMessage(w.accessKey(w.awaitToken()), ack))
		}
	}
	return err
}

func (w *workers) launchCommandLine() {
	file := filepath.Join(w.dir, "token")
	check(w.t, replaceFile(file, []byte(w.awaitToken())))
	w.background(func() {
		for w.pause() && replaceFile(file, []byte(w.awaitToken()+"\n")) == nil {
			time.Sleep(time.Second)
		}
	})
	const script = `echo "got $(cat) $MORTARMQ_ATTEMPT"; until [ -e "$RELEASE" ]; do sleep 0.2; done`
	w.launch("cli", exec.Command(site.Program(w.t, "mortarmq"), "sub", "cli", "--group", group, "--exec", script,
		"--server", w.follower.ClientAddr, "--tls-ca", w.ca.File, "--token-file", file))
}

func (w *workers) launchJavaScript() {
	var urls []string
	for i := range w.Nodes {
		urls = append(urls, "wss://"+w.Nodes[(w.follower.ID+i)%3].WebSocketAddr)
	}
	cmd, err := harness.JavaScript(context.Background(), "testdata/worker.mjs", urls...)
	if errors.Is(err, exec.ErrNotFound) {
		w.t.Skip(err)
	}
	check(w.t, err)
	w.launch("javascript", cmd, "NODE_EXTRA_CA_CERTS="+w.ca.File)
}

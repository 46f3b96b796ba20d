package latency

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/mounts"
	"github.com/mortarmq/mortarmq/tests/harness/sickdisk"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

const (
	workQueue = `{"shared":true}`
	forever   = time.Hour
)

var (
	job          = client.Record{Key: []byte("key"), Value: []byte("job")}
	littleMemory = site.Options{Config: site.Config{"memory_limit_bytes": 200 << 20, "shards": 1}}
	oneEventLoop = site.Options{Config: site.Config{"event_loops": 1, "shards": 1}}
)

// waitCase causes one kind of wait for each of some applications.
type waitCase struct {
	kind string
	// apps are the applications that the case runs.
	apps []string
	// These steps are optional, and run in this order. prepare and cause run for each application.
	prepare, once, cause func(*scenario)
	// anonymous is set if the wait names no group or user. The applications then take turns.
	anonymous bool
	// soak is set if the case is too expensive for CI.
	soak bool

	options       site.Options
	quotas        map[string]any
	topicSettings string
	fewFiles      bool
	smallDisk     bool
	throttledDisk bool
	optionalTLS   bool
}

var waitCases = []waitCase{
	{kind: "consumers", apps: consumers, cause: backlog(workQueue, 1000, 300*time.Millisecond)},
	{kind: "unacknowledged", apps: []string{"native", "websocket"}, cause: backlog("", 10, forever)},
	{kind: "paused", apps: workers, cause: backlog(`{"shared":true,"paused":true}`, 10, 0)},
	{kind: "max_rate", apps: workers, cause: backlog(`{"shared":true,"max_rate_per_minute":1}`, 10, 0)},
	{kind: "max_in_flight", apps: workers, cause: backlog(`{"shared":true,"max_in_flight":1}`, 10, forever)},
	{kind: "order", apps: workers, cause: func(s *scenario) {
		backlog(`{"shared":true,"ordered":true}`, 10, forever)(s)
		s.keepConsuming(forever) // this one is idle
	}},
	{kind: "delayed", apps: []string{"native", "websocket", "http"}, cause: func(s *scenario) {
		s.store(1, client.Record{Delay: forever})
		backlog(`{"ordered":true}`, 10, 0)(s)
	}},
	{kind: "no_members", apps: []string{"native", "kafka"}, cause: func(s *scenario) {
		s.createGroup(workQueue)
		if s.name == "kafka" {
			s.commitOnce(s.name).LeaveGroup()
		}
		s.store(10, job)
	}},
	{kind: "open_transaction", apps: consumers, cause: func(s *scenario) {
		s.openTransaction()
		backlog(workQueue, 10, 0)(s)
	}},
	{kind: "publish_quota", apps: producers, cause: publishSmall,
		quotas: map[string]any{"publish_bytes_per_second": 1024}},
	{kind: "consume_quota", apps: consumers, cause: consumeLarge,
		quotas: map[string]any{"consume_bytes_per_second": 1024}},
	{kind: "connection", apps: []string{"native", "websocket"}, cause: consumeLarge,
		quotas: map[string]any{"consume_bytes_per_second": 1024}},
	{kind: "frozen", apps: workers, prepare: startOrderedJobs, once: fenceWrites},
	{kind: "rebalancing", apps: []string{"native", "websocket", "kafka"}, cause: blockRebalance},
	{kind: "dead_letters", apps: []string{"native", "websocket"}, smallDisk: true, once: fillDisk, cause: rejectAll,
		prepare: func(s *scenario) {
			s.createGroup(`{"ordered":true}`)
			s.store(10, job)
		}},
	{kind: "unreadable", apps: workers, prepare: storeLarge, once: damageSegments, cause: consumeAtOnce},
	{kind: "backlog", apps: workers, prepare: storeLarge, once: throttleReads, cause: consumeAtOnce,
		soak: true, throttledDisk: true},
	{kind: "open_limit", apps: workers, prepare: fillOpenMessages, cause: consumeAtOnce, soak: true},
	{kind: "unconfirmed", apps: []string{"native"}, cause: reserveGroup, soak: true,
		options: site.Options{Groups: 2, Controller: true}, once: func(s *scenario) { s.f.Site.Controller.Kill() }},

	{kind: "disk_full", apps: producers, cause: publishSmall, anonymous: true, smallDisk: true, once: fillDisk},
	{kind: "fenced", apps: producers, cause: publishSmall, anonymous: true, once: fenceWrites},
	{kind: "importing", apps: producers, cause: publishSmall, anonymous: true,
		topicSettings: `{"import":{"state":"copying","cluster_id":"old","topic_id":"` + strings.Repeat("1", 32) + `"}}`},
	{kind: "connection_limit", apps: []string{"native", "websocket", "kafka", "rocketmq"}, cause: fillPort,
		anonymous: true, fewFiles: true, options: oneEventLoop},
	{kind: "pending_transaction", apps: []string{"native"}, anonymous: true,
		cause: func(s *scenario) { s.keepPreparing(1, 10) }},
	{kind: "transaction_limit", apps: []string{"native"}, anonymous: true, soak: true,
		cause: func(s *scenario) { s.keepPreparing(100, 1_000_000) }},
	// A node without a quorum sends Kafka's producers elsewhere. With a full queue, they wait for "memory".
	{kind: "read_only", apps: nonKafkaProducers, once: killFollowers, cause: publishSmall, anonymous: true, soak: true,
		options: site.Options{Nodes: 3}},
	{kind: "backpressure", apps: nonKafkaProducers, anonymous: true, soak: true,
		options: littleMemory, throttledDisk: true, prepare: fillQueue, cause: publishInParallel(60_000)},
	{kind: "dedup_limit", apps: []string{"native", "websocket", "http"}, anonymous: true, soak: true,
		options: site.Options{Config: site.Config{"dedup_max_ids": minDedupIDs, "shards": 1}},
		prepare: fillIDTable, cause: publishNewIDs},
	{kind: "handshakes", apps: []string{"native", "websocket", "kafka", "rocketmq"}, cause: crowdHandshakes,
		anonymous: true, soak: true, optionalTLS: true, options: site.Options{Env: []string{"GOMAXPROCS=2"}}},
	{kind: "event_loop", apps: []string{"native", "websocket"}, cause: floodWithPings, anonymous: true, soak: true,
		options: oneEventLoop},
	{kind: "memory", apps: producers, anonymous: true, soak: true, options: littleMemory,
		topicSettings: `{"retention_bytes":100000000}`, cause: publishInParallel(3_000_000)},
}

func TestWaits_EveryKindHasACase(t *testing.T) {
	source, err := os.ReadFile("../../../internal/waits/waits.go")
	harness.Check(t, err)
	var kinds, caused []string
	for _, match := range regexp.MustCompile(`Kind = "(\w+)"`).FindAllStringSubmatch(string(source), -1) {
		kinds = append(kinds, match[1])
	}
	for _, c := range stat.Causes {
		kinds = append(kinds, string(c.Wait))
	}
	for _, c := range waitCases {
		caused = append(caused, c.kind)
	}
	slices.Sort(kinds)
	kinds = slices.Compact(kinds)
	slices.Sort(caused)
	if !slices.Equal(kinds, caused) {
		t.Errorf("the kinds are %v, and the cases %v", kinds, caused)
	}
}

func TestWaits_AreNamedOnEachListener(t *testing.T) { runWaitCases(t, false) }

func TestSoakWaits_AreNamedUnderLoadAndFaults(t *testing.T) {
	testsize.Soak(t)
	runWaitCases(t, true)
}

func runWaitCases(t *testing.T, soak bool) {
	withFewFiles := filepath.Join(t.TempDir(), "mortard")
	script := fmt.Appendf(nil, "#!/bin/sh\nulimit -n 400 && exec '%s' \"$@\"\n", site.Mortard())
	harness.Check(t, os.WriteFile(withFewFiles, script, 0o700))
	t.Parallel() // not before: a concurrent fork would keep the script open for writing
	for _, c := range waitCases {
		if c.soak != soak {
			continue
		}
		t.Run(c.kind, func(t *testing.T) {
			t.Parallel()
			if c.fewFiles {
				c.options.Mortard = withFewFiles
			}
			c.run(t)
		})
	}
}

// startSite starts the brokers, of which node 0 leads. The disk is nil unless the case asks for it.
func (c *waitCase) startSite(t *testing.T) (f *site.Fixture, disk *sickdisk.Throttled) {
	dir := t.TempDir()
	if c.smallDisk {
		mounts.Tmpfs(t, dir, 256)
	}
	if c.throttledDisk {
		disk = sickdisk.NewThrottled(t, "ext4")
		dir = disk.Dir()
	}
	f = prepareListeners(t, c.options, c.quotas)
	f.Nodes[0].DataDir = filepath.Join(dir, "data")
	if c.optionalTLS {
		cert, key := testca.New(t).Issue("broker", f.Site.Host)
		maps.Copy(f.Nodes[0].Config, site.Config{"tls_cert_file": cert, "tls_key_file": key, "tls_optional": true})
	}
	f.Start().AwaitFeatures()
	if len(f.Nodes) > 1 && f.Leader() != 0 {
		runAsRoot(t, f, "leader", "transfer", "0", "--admin", f.AdminAddrs())
	}
	return f, disk
}

func (c *waitCase) run(t *testing.T) {
	f, disk := c.startSite(t)
	var scenarios []*scenario
	for _, name := range c.apps {
		scenarios = append(scenarios, newScenario(t, f, name, c.topicSettings))
	}
	for _, s := range scenarios {
		s.disk = disk
		if c.prepare != nil {
			c.prepare(s)
		}
	}
	if c.once != nil {
		c.once(scenarios[0])
	}
	if !c.anonymous {
		c.causeAndAwait(t, f, scenarios...)
		return
	}
	for _, s := range scenarios {
		await.True(t, "the wait is absent before "+s.name, func() bool { return !c.isNamed(measureAs(t, f, "root"), s) })
		c.causeAndAwait(t, f, s)
		s.stop()
	}
}

func (c *waitCase) causeAndAwait(t *testing.T, f *site.Fixture, scenarios ...*scenario) {
	for _, s := range scenarios {
		if c.cause != nil {
			c.cause(s)
		}
	}
	seconds := 0
	await.Until(t, "the report names the wait", func() (missing error) {
		seconds = min(seconds+1, 4) // a Kafka group must be seen to commit
		r := measureAs(t, f, "monitor", "--target", "5ms", "--duration", fmt.Sprint(seconds, "s"))
		if len(r.Waits) > 0 && strings.Contains(r.Summary, "their network") {
			t.Fatalf("the clients are blamed: %s", r.text)
		}
		t.Logf("%+v", r.Waits)
		scenarios = slices.DeleteFunc(scenarios, func(s *scenario) bool { return c.isNamed(r, s) })
		for _, s := range scenarios {
			missing = errors.Join(missing, fmt.Errorf("%s is missing; its last error: %w", s.name, *s.lastErr.Load()))
		}
		return missing
	})
}

func (c *waitCase) isNamed(r report, s *scenario) bool {
	return slices.ContainsFunc(r.Waits, func(w wait) bool {
		return w.Kind == c.kind && (c.anonymous || w.User == s.name || (w.Topic == s.name && w.Group == s.name))
	})
}

func TestWaits_NoneOnAHealthyBroker(t *testing.T) {
	t.Parallel()
	f := prepareListeners(t, site.Options{}, nil).Start()
	var busy []*scenario
	for _, name := range consumers {
		s := newScenario(t, f, name, "")
		s.createGroup(workQueue)
		s.keepConsuming(0)
		s.keepPublishing(10)
		busy = append(busy, s)
	}
	reminders := newScenario(t, f, "reminders", "")
	reminders.createGroup(workQueue)
	reminders.store(1, client.Record{Delay: forever})
	betweenCommits := newScenario(t, f, "events", "")
	member := betweenCommits.commitOnce("events")
	for _, s := range busy {
		await.True(t, s.name+" consumes", func() bool { return s.handled.Load() > 0 })
	}
	betweenCommits.store(1, job)
	harness.Check(t, member.PollFetches(t.Context()).Err())

	// A busy machine can cause real waits, but they pass.
	await.Until(t, "nothing waits", func() error {
		r := measureAs(t, f, "root", "--duration", "3s", "--target", "250ms")
		if len(r.Waits) > 0 || !r.WaitsComplete || r.Publish.Count == 0 {
			return errors.New(r.text)
		}
		return nil
	})
}

func TestWaits_FollowTheCallersGrants(t *testing.T) {
	t.Parallel()
	f := prepareListeners(t, site.Options{}, map[string]any{"publish_bytes_per_second": 1024}).Start()
	for _, name := range []string{"http", "rocketmq"} {
		s := newScenario(t, f, name, "")
		s.createGroup(workQueue)
		s.openTransaction()
		publishSmall(s)
	}
	for _, c := range []struct {
		user   string
		args   []string
		waits  int
		shown  string
		hidden []string
	}{
		{"monitor", nil, 4, "txn-rocketmq", nil},
		{"monitor", []string{"http"}, 3, "txn-http", []string{"txn-rocketmq"}},
		{"http", nil, 2, "open_transaction", []string{"rocketmq", "txn-", "auth_token_digests"}},
	} {
		await.Until(t, c.user+" sees its waits", func() error {
			r := measureAs(t, f, c.user, c.args...)
			if slices.ContainsFunc(c.hidden, func(name string) bool { return strings.Contains(r.text, name) }) {
				t.Fatalf("%s sees one of %v: %s", c.user, c.hidden, r.text)
			}
			if len(r.Waits) < c.waits || !strings.Contains(r.text, c.shown) {
				return errors.New(r.text)
			}
			return nil
		})
	}
	_, stderr, code := site.Run(t, "", site.Program(t, "mortarmq"), "broker", "get", "/api/v1/topics",
		"--admin", f.AdminAddrs(), "--token", "monitor", "--timeout", await.Limit.String())
	if code == 0 || !strings.Contains(stderr, "grant") {
		t.Errorf("the monitor grant on another route: exit code %d: %s", code, stderr)
	}
	await.Until(t, "the text names the transaction", func() error {
		stdout, stderr, code := runLatency(t, "--admin", f.AdminAddrs(), "--token", "root", "--duration", "1s")
		if code != 0 || !strings.Contains(stdout, `Wait: Messages of topic "http" for group "http"`) {
			return fmt.Errorf("exit code %d: %s%s", code, stdout, stderr)
		}
		return nil
	})
}

func TestLatency_CountsDeliveriesFromAFollower(t *testing.T) {
	t.Parallel()
	f := site.Prepare(t, site.Options{Nodes: 3, Kafka: true})
	for id, n := range f.Nodes {
		n.Config["rack"] = fmt.Sprint("rack-", id)
	}
	f.Start().AwaitFeatures()
	follower := (f.Leader() + 1) % 3
	publish(t, site.Dial(t, f.Addrs()), "orders", 100, 50*time.Millisecond)
	c, err := kgo.NewClient(kgo.SeedBrokers(f.Nodes[follower].KafkaAddr), kgo.ConsumeTopics("orders"),
		kgo.Rack(fmt.Sprint("rack-", follower)))
	harness.Check(t, err)
	defer c.Close()
	go func() {
		for t.Context().Err() == nil && !c.PollFetches(t.Context()).IsClientClosed() {
		}
	}()
	await.True(t, "the follower delivers", func() bool {
		return f.Metrics(follower).Sum("mortarmq_delivery_latency_seconds_count") > 0
	})
	await.True(t, "the report counts the deliveries", func() bool {
		return measure(t, "--admin", f.AdminAddrs(), "--duration", "1s").Delivery.Count > 0
	})
}

func TestProfile_EachListenerHasARole(t *testing.T) {
	t.Parallel()
	f := site.Start(t, site.Options{Kafka: true, RocketMQ: true})
	c, err := kgo.NewClient(kgo.SeedBrokers(f.Broker().KafkaAddr))
	harness.Check(t, err)
	defer c.Close()
	harness.Check(t, c.Ping(t.Context()))
	var profile strings.Builder
	harness.Check(t, f.Broker().Fetch("/debug/pprof/goroutine?debug=1", &profile))
	for role, frame := range map[string]string{
		"kafka": "kafka.(*conn).serve", "rocketmq": "grpc.(*Server).Serve", "http": "http.(*conn).serve",
	} {
		if !slices.ContainsFunc(strings.Split(profile.String(), "\n\n"), func(stack string) bool {
			return strings.Contains(stack, frame) && strings.Contains(stack, fmt.Sprintf(`"role":%q`, role))
		}) {
			t.Errorf("%s lacks the role %s:\n%s", frame, role, &profile)
		}
	}
}

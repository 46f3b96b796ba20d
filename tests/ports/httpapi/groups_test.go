package httpapi

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// startWithKafka is start with the Kafka listener.
func startWithKafka(t *testing.T, config site.Config) *harness.Daemon {
	f := site.Start(t, site.Options{Config: config, Admin: asRoot, Kafka: true})
	f.CleanStop = true
	return f.Broker()
}

// groupSite is a cluster with the Kafka listener, TLS and users, which an operator reaches through a follower.
type groupSite struct {
	*site.Fixture
	t                *testing.T
	ca               *testca.Authority
	leader, follower int
	// onlyFollower keeps the leader's addresses from the commands.
	onlyFollower bool
	api          caller
}

func startGroupSite(t *testing.T) groupSite {
	auth := authFile(t, map[string]grants{
		"root": allGrants, "operator": {"admin": {"*"}}, "reader": {"consume": {"*"}}, "worker": {"consume": {"jobs"}},
	})
	f := site.Prepare(t, site.Options{Nodes: 3, Kafka: true, Config: site.Config{"auth_file": auth}})
	ca := testca.New(t)
	cert, key := ca.Issue("broker", f.Site.Host)
	for _, n := range f.Nodes {
		n.Config["tls_cert_file"], n.Config["tls_key_file"] = cert, key
	}
	f.Start().AwaitFeatures()
	s := groupSite{Fixture: f, ca: ca, leader: f.Leader()}
	s.follower = (s.leader + 1) % 3
	return s.in(t)
}

// in returns the site for a subtest.
func (s groupSite) in(t *testing.T) groupSite {
	s.t, s.api = t, callerOf(t, s.Node(s.follower), "root")
	return s
}

// cli runs a command as a user, and checks its exit code and parts of its output. It returns all of the output.
func (s groupSite) cli(user, line string, code int, want ...string) string {
	s.t.Helper()
	token := fixture.File(s.t, "token", user)
	servers, admins := s.Addrs(), s.Node(s.follower).AdminAddr+","+s.Node(s.leader).AdminAddr
	if s.onlyFollower {
		servers, admins = s.Node(s.follower).ClientAddr, s.Node(s.follower).AdminAddr
	}
	args := append(strings.Fields(line),
		"--server", servers, "--admin", admins, "--token-file", token, "--tls-ca", s.ca.File, "--timeout", "1m")
	var out string
	s.attempt(line, args[0] == "trace" || args[1] == "list" || args[1] == "describe", func() error {
		stdout, stderr, got := site.Run(s.t, "", site.Program(s.t, "mortarmq"), args...)
		out = stdout + stderr
		for _, part := range append(want, "") {
			if got != code || !strings.Contains(out, part) {
				return fmt.Errorf("exit code %d, want %d and %q in\n%s", got, code, part, out)
			}
		}
		return nil
	})
	return out
}

// attempt requires that a request succeeds. A read-only one leaves out what the leader has not told it in 3 s, whatever
// its timeout, so it is repeated if it took that long.
func (s groupSite) attempt(request string, readOnly bool, try func() error) {
	s.t.Helper()
	await.Until(s.t, request+" has the wanted result", func() error {
		began := time.Now()
		err := try()
		if readOnly && time.Since(began) >= 3*time.Second {
			return err
		}
		return await.Permanent(err)
	})
}

func (s groupSite) dial() *client.Client {
	return site.Dial(s.t, s.Addrs(), client.WithToken("root"), client.WithTLS(&tls.Config{RootCAs: s.ca.Pool}))
}

func (s groupSite) kafka(opts ...kgo.Opt) *kgo.Client {
	login := kgo.SASL(plain.Auth{User: "root", Pass: "root"}.AsMechanism())
	secure := kgo.DialTLSConfig(&tls.Config{RootCAs: s.ca.Pool})
	k, err := kgo.NewClient(append(opts, login, secure, kgo.SeedBrokers(s.Node(s.follower).KafkaAddr))...)
	check(s.t, err)
	s.t.Cleanup(k.Close)
	return k
}

// fill publishes n messages to a partition.
func (s groupSite) fill(topic string, partition, n int, key string) {
	for ; n > 0; n -= 1000 {
		list := strings.Repeat(fmt.Sprintf(`,{"key":%q,"value":"v"}`, key), min(n, 1000))
		s.api.ok("POST topics/"+topic+"/messages", fmt.Sprintf(`{"partition":%d,"messages":[%s]}`, partition, list[1:]))
	}
}

// lagBehind returns the member of a Kafka group that has read 100 of 400 messages in both partitions of a topic.
func (s groupSite) lagBehind(topic, group string, opts ...kgo.Opt) *kgo.Client {
	s.api.ok("PUT topics/"+topic, `{"partitions":2}`)
	s.fill(topic, 0, 400, "k")
	s.fill(topic, 1, 400, "k")
	k := s.kafka(append(opts, kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit())...)
	ctx := site.Context(s.t)
	check(s.t, k.PollFetches(ctx).Err())
	check(s.t, k.CommitRecords(ctx,
		&kgo.Record{Topic: topic, Offset: 99}, &kgo.Record{Topic: topic, Partition: 1, Offset: 99}))
	return k
}

// stickKey has the first of a key's n messages fail in the group workers of the topic jobs.
func (s groupSite) stickKey(key string, n int) {
	s.api.ok("PUT topics/jobs", `{"partitions":1}`)
	s.api.ok("PUT topics/jobs/groups/workers", `{"settings":{"shared":true,"ordered":true,"retry":[3600000]}}`)
	s.fill("jobs", 0, n, key)
	c := s.dial()
	k, err := c.NewConsumer(site.Context(s.t), "jobs", "workers", client.ConsumerOptions{})
	check(s.t, err)
	go k.Run(s.t.Context(), func(context.Context, *client.Message) error { return errors.New("card declined") })
	s.api.eventually("GET topics/jobs/groups/workers?node=leader", "stall.reason=stuck_key", "stall.failures=1")
}

func TestGroups_AsAnOperatorSeesThem(t *testing.T) {
	t.Parallel()
	s := startGroupSite(t)
	for name, test := range map[string]func(groupSite){
		"stuck key":        stuckKeyIsNamedOnlyToConsumers,
		"no members":       backlogShowsWithoutMembers,
		"open transaction": openTransactionIsNamed,
		"classic":          func(s groupSite) { kafkaGroupIsManaged(s, "classic") },
		"consumer":         func(s groupSite) { kafkaGroupIsManaged(s, "consumer", kgo.ServerSideBalancer()) },
		"share":            shareGroupIsManaged,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(s.in(t))
		})
	}
}

func stuckKeyIsNamedOnlyToConsumers(s groupSite) {
	const key = "customer-4711"
	s.stickKey(key, 17_000)
	s.fill("jobs", 0, 1, "another")
	for _, line := range []string{"groups describe workers", "trace jobs 0 17001"} {
		s.cli("reader", line, 0, `a key is stuck on an unfinished message (key "`+key+`", partition 0, sequence 1,`)
		s.cli("reader", line+" --json", 0, `"reason":"stuck_key"`, `"key":"`+key+`"`)
		if out := s.cli("operator", line, 0, "(partition 0, sequence 1,"); strings.Contains(out, key) {
			s.t.Errorf("%s shows the key without a consume grant: %s", line, out)
		}
	}
	s.api.eventually("GET topics/jobs/partitions/0/messages/17001/trace", "groups.0.stall.sequence=1")
	operator := callerOf(s.t, s.Node(s.leader), "operator")
	for route, want := range map[string]string{
		"/metrics": `mortarmq_group_stalled{group="workers",reason="stuck_key",topic="jobs"} 1`,
		"/healthz": "true", "/groups": "stuck_key", "/stats?topic=jobs": "stuck_key",
	} {
		if body := operator.ok("GET "+route, "").body; !strings.Contains(body, want) || strings.Contains(body, key) {
			s.t.Errorf("%s lacks %s or has the key", route, want)
		}
	}
	s.cli("operator", "groups pause workers --topic jobs", 0)
	s.cli("operator", "groups describe workers", 0, "Not moving: the group is paused")
}

func backlogShowsWithoutMembers(s groupSite) {
	s.api.ok("PUT topics/mail", `{"partitions":2}`)
	s.api.ok("PUT topics/mail/groups/mailer", "")
	s.cli("root", "groups describe mailer --json", 0, "[]")
	s.fill("mail", 0, 3, "k")
	s.fill("mail", 1, 2, "k")
	s.api.eventually("GET topics/mail/groups/mailer?node=leader", "stall.messages=5")
	s.cli("root", "groups describe mailer --json", 0,
		`[{"member":0,"assignment_epoch":0,"ownership_epoch":0,"lag":3,`, `"due":5`, `"reason":"no_members"`)
	s.api.ok("GET groups?node=leader&topic=mail", "", "groups.0.lag=3", "groups.0.total_lag=5")
	s.awaitTimeLag("groups", "mail")
	s.cli("root", "groups list --topic mail", 0, "mailer\tmail\t3\tempty\n")
	s.cli("root", "groups list --topic mail --total-lag", 0, "mailer\tmail\t5\tempty\n")
	s.cli("root", "topics describe mail --json", 0, `"lag":3,"total_lag":5`)
	s.cli("root", "trace mail 1 2", 0, "held up: no consumer is connected")
}

func openTransactionIsNamed(s groupSite) {
	s.api.ok("PUT topics/ledger", `{"partitions":1}`)
	ctx := site.Context(s.t)
	c := s.dial()
	_, err := c.NewConsumer(ctx, "ledger", "audit", client.ConsumerOptions{})
	check(s.t, err)
	k := s.kafka(kgo.TransactionalID("tx"), kgo.TransactionTimeout(await.Limit))
	check(s.t, k.BeginTransaction())
	check(s.t, k.ProduceSync(ctx, &kgo.Record{Topic: "ledger", Value: []byte("v")}).FirstErr())
	s.api.eventually("GET topics/ledger/groups/audit?node=leader", "stall.reason=open_transaction", "stall.messages=1")
	s.cli("root", "trace ledger 0 1", 0, "held up: a Kafka transaction is open")
}

// kafkaGroupIsManaged uses a group and a topic that are named after the group's type.
func kafkaGroupIsManaged(s groupSite, kind string, opts ...kgo.Opt) {
	const refused = 4
	member := s.lagBehind(kind, kind, opts...)
	reset, remove := "groups reset "+kind+" --topic "+kind+" --to ", "groups delete "+kind
	s.api.eventually("GET kafka-groups?node=leader&topic="+kind, "groups.0.lag=600", "groups.0.type="+kind)
	s.cli("root", "groups list --json --topic "+kind, 0, `"lag":600,"total_lag":600`, `"type":"`+kind)
	s.awaitTimeLag("kafka-groups", kind)
	s.cli("root", "groups describe "+kind, 0, "total lag 600, type "+kind)
	s.cli("root", "topics describe "+kind, 0, "group\t"+kind+"\tkafka:", "\t600\t1\n")
	group := `Kafka group "` + kind + `"`
	s.cli("root", "topics purge --dry-run "+kind, 0, group+" loses 600 unfinished")
	s.cli("root", "topics purge --dry-run --partition 1 --before 151 "+kind, 0, group+" loses 50 unfinished")
	s.cli("root", "topics update --retention 7d "+kind, 0, "does not wait for "+group)
	s.cli("root", "topics set --retention-bytes 10GiB "+kind, 0, "does not wait for "+group)
	alone := s
	alone.onlyFollower = true
	alone.cli("operator", "topics purge --dry-run "+kind, 0, group+" loses 600 unfinished")
	alone.cli("operator", "topics delete --dry-run "+kind, 0, group+" loses 600 unfinished")
	alone.cli("operator", "topics update --dry-run --retention 7d "+kind, 0, "does not wait for "+group)
	s.api.ok("DELETE topics/"+kind+"?dry_run", "", "effect.groups.0.skipped=600", "effect.groups.0.members=1")
	for _, harmless := range []string{"topics purge --dry-run --partition 1 --before 101 ", "topics set "} {
		if out := s.cli("root", harmless+kind, 0); strings.Contains(out, group) {
			s.t.Errorf("%s: %s", harmless, out)
		}
	}
	for _, change := range []string{"pause", "set", "update --lease 1m"} {
		s.cli("root", "groups "+change+" "+kind+" --topic "+kind, refused, "is a Kafka group")
	}
	s.cli("root", reset+"latest --force", refused, "stop its consumers")
	s.cli("root", remove+" --kafka", refused, "stop its consumers")
	s.cli("root", reset+"latest --dry-run", refused, "will skip 600 unfinished", "stop its consumers")
	s.cli("root", remove+" --kafka --dry-run", refused, "where it has 600 unfinished", "stop its consumers")
	s.api.ok("GET topics/"+kind+"/partitions/0/messages/101/trace?node=leader", "", "kafka_groups.0="+kind)

	member.Close()
	s.api.eventually("GET kafka-groups/"+kind+"?node=leader", "stall.reason=no_members")
	s.cli("reader", reset+"latest --kafka", refused, "admin")
	s.cli("reader", remove+" --kafka", refused, "admin")
	s.cli("reader", remove+" --kafka --dry-run", refused, "admin")
	s.cli("operator", reset+"402", refused, "no partition has reached")
	s.cli("operator", reset+"latest --partition 2", refused, "outside 0..1")
	afterAll := time.Now().Add(30 * time.Second).Format(time.RFC3339)
	for to, offset := range map[string]int{"earliest": 0, "latest": 400, "1h": 0, afterAll: 400} {
		s.cli("operator", reset+to+" --dry-run", 0, fmt.Sprintf("0\t100\t%d\n1\t100\t%[1]d\n", offset))
	}
	s.cli("operator", reset+"latest", 0, "0\t100\t400\n1\t100\t400\n")
	s.cli("operator", reset+"251 --partition 1", 0, "1\t400\t250\n")
	member = s.kafka(append(opts, kgo.ConsumerGroup(kind), kgo.ConsumeTopics(kind), kgo.DisableAutoCommit())...)
	if got := member.PollRecords(site.Context(s.t), 1).Records(); len(got) != 1 || got[0].Offset != 250 {
		s.t.Errorf("after the reset the group got %v", got)
	}
	member.Close()

	second := "topics/" + kind + "2"
	s.api.ok("PUT "+second, "")
	s.api.eventually("GET kafka-groups/"+kind+"?node=leader", "state=empty")
	s.api.refused("POST "+second+"/kafka-groups/"+kind+"/reset", `{"to":"latest"}`,
		http.StatusNotFound, "no Kafka group")
	s.api.ok("POST "+second+"/kafka-groups/"+kind+"/reset", `{"to":"latest","create":true}`, "moves.0.from=-1")
	s.cli("operator", remove+" --kafka --topic=", 2)
	s.cli("operator", remove+" --topic "+kind, 0, "not_found", "add --kafka")

	// A member of the second topic prevents everything but deleting the offsets in the first.
	member = s.kafka(append(opts, kgo.ConsumerGroup(kind), kgo.ConsumeTopics(kind+"2"), kgo.DisableAutoCommit())...)
	s.api.eventually("GET kafka-groups/"+kind+"?node=leader", "state=stable", "members.#=1")
	s.cli("operator", reset+"latest --force", refused, "stop its consumers first")
	s.cli("operator", remove+" --kafka --force --topic "+kind+"2", refused, "stop its consumers of that topic")
	s.cli("operator", remove+" --kafka --topic "+kind, 0, "deleted")
	s.api.ok("GET kafka-groups/"+kind+"?node=leader", "", "topics.#=1", "topics.0.topic="+kind+"2")
	s.cli("operator", remove+" --kafka --force", refused, "stop its consumers first")
	member.Close()
	s.api.eventually("GET kafka-groups/"+kind+"?node=leader", "state=empty")
	s.cli("operator", remove+" --kafka", 0, "deleted")
	s.cli("operator", remove+" --kafka", 0, "not_found")
}

// shareBehind leaves the share group resizers without members, and with 7 messages due in each of its topics.
func (s groupSite) shareBehind(topics ...string) {
	for _, topic := range topics {
		s.api.ok("PUT topics/"+topic, `{"partitions":1}`)
	}
	member := s.kafka(kgo.ShareGroup("resizers"), kgo.ConsumeTopics(topics...))
	s.api.eventually("GET kafka-groups/resizers?node=leader", "members.#=1", fmt.Sprint("topics.#=", len(topics)))
	s.api.refused("DELETE kafka-groups/resizers", "", http.StatusConflict, "stop its consumers")
	for _, topic := range topics {
		s.api.eventually("GET topics/"+topic+"/groups/resizers?node=leader", "type=share")
	}
	member.Close()
	s.api.eventually("GET kafka-groups/resizers?node=leader", "members.#=0")
	for _, topic := range topics {
		s.fill(topic, 0, 7, "k")
		s.api.eventually("GET groups?node=leader&topic="+topic,
			"groups.0.type=share", "groups.0.due=7", "groups.0.member_count=0")
	}
}

func shareGroupIsManaged(s groupSite) {
	s.shareBehind("photos", "videos")
	s.api.ok("GET kafka-groups?node=leader&topic=photos", "", "total=0")
	s.api.ok("GET kafka-groups/resizers?node=leader", "", "stall.reason=no_members", "stall.messages=14")
	s.cli("root", "groups list --json --topic photos", 0,
		`[{"group":"resizers","topic":"photos","lag":7,"total_lag":7,"state":"empty","type":"share",`+
			`"stall":"no_members","lag_ms":`)
	s.cli("root", "groups describe resizers --topic photos", 0, `Kafka share group "resizers"`, "no consumer")
	s.cli("root", "groups describe resizers --kafka", 0, "total lag 14, type share", "videos\t0\t0\t7\t7")
	s.cli("operator", "groups reset resizers --topic photos --to latest", 0, "0\t0\t7\n")
	s.cli("operator", "groups reset resizers --topic photos --to 3 --kafka", 0, "0\t7\t2\n")
	s.cli("operator", "groups delete resizers --kafka --topic photos", 0, "deleted")
	s.api.ok("GET groups?node=leader&contains=resizers", "", "total=1", "groups.0.topic=videos")
	s.cli("operator", "groups delete resizers --kafka", 0, "deleted")
	s.cli("operator", "groups describe resizers", 4, "there is no group")
}

// awaitTimeLag waits until a list of the API and the command both show a time lag for the only group of a topic.
func (s groupSite) awaitTimeLag(route, topic string) {
	s.t.Helper()
	late := regexp.MustCompile(`"lag_ms":[1-9]`)
	await.True(s.t, "the group of "+topic+" has a time lag", func() bool {
		return late.MatchString(s.api.ok("GET "+route+"?node=leader&topic="+topic, "").body) &&
			late.MatchString(s.cli("root", "groups list --json --topic "+topic, 0))
	})
}

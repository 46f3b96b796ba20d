package cli

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

const sharedLetters = "$dlq.billing"

// twoTeams has the topics orders and payroll, each with a group billing. The dead letters 1, 3 and 5 are payroll's, and
// 2 and 4 those of orders. All have the key "k". The user "worker" may consume orders, and "hr" payroll.
type twoTeams struct {
	*site.Fixture
	t      *testing.T
	auth   authFile
	leader *harness.Daemon
}

func teamUsers() map[string]string {
	return map[string]string{
		"worker": `"consume": ["orders", "$dlq.billing"], "publish": ["orders"], "groups": ["*"]`,
		"hr":     `"consume": ["payroll", "$dlq.billing"], "publish": ["payroll"], "groups": ["*"]`,
	}
}

func startTwoTeams(t *testing.T, nodes int) *twoTeams {
	t.Parallel()
	s := &twoTeams{t: t, auth: newAuthFile(t, teamUsers())}
	s.Fixture = site.Start(t, site.Options{Nodes: nodes, Config: s.auth.config(), Admin: harness.AdminAccess{Token: "root"}})
	s.AwaitFeatures()
	s.leader = s.Node(s.Leader())
	root, ctx := s.dial("root"), site.Context(t)
	consumers := map[string]*client.Consumer{}
	for _, topic := range []string{"orders", "payroll"} {
		s.run("root", "topics create --partitions 1 "+topic)
		k, err := root.NewConsumer(ctx, topic, "billing", client.ConsumerOptions{})
		harness.Check(t, err)
		consumers[topic] = k
	}
	for _, value := range []string{"payroll-1", "orders-1", "payroll-2", "orders-2", "payroll-3"} {
		topic, _, _ := strings.Cut(value, "-")
		s.run("root", "pub --key k "+topic+" "+value)
		m := <-consumers[topic].Messages()
		harness.Check(t, m.NackSync(ctx, client.NackOptions{Reason: client.NackReject, Error: "bad " + value}))
	}
	for _, k := range consumers {
		harness.Check(t, k.Close(ctx))
	}
	return s
}

func (s *twoTeams) dial(user string, opts ...client.Option) *client.Client {
	return site.Dial(s.t, s.Addrs(), append(opts, client.WithToken(user))...)
}

func (s *twoTeams) run(user, command string) string {
	s.t.Helper()
	return run(s.t, s.leader, 0, "", as(user, command)...)
}

func (s *twoTeams) join(user, group string) *client.Consumer {
	k, err := s.dial(user).NewConsumer(site.Context(s.t), sharedLetters, group, client.ConsumerOptions{})
	harness.Check(s.t, err)
	return k
}

// finish acknowledges the next dead letters, which must be first attempts with the given sequences.
func (s *twoTeams) finish(k *client.Consumer, want ...uint64) {
	s.t.Helper()
	ctx := site.Context(s.t)
	var got []uint64
	for range want {
		m := make([]*client.Message, 1)
		_, err := k.Receive(ctx, m)
		harness.Check(s.t, err)
		harness.Check(s.t, m[0].AckSync(ctx))
		got = append(got, m[0].Sequence)
		if m[0].Attempt != 1 {
			s.t.Errorf("dead letter %d is at attempt %d", m[0].Sequence, m[0].Attempt)
		}
	}
	slices.Sort(got)
	if !slices.Equal(got, want) {
		s.t.Fatalf("got the dead letters %v, want %v", got, want)
	}
}

func (s *twoTeams) wantOnlyOrders(commands ...string) {
	s.t.Helper()
	for _, command := range commands {
		out, notes := runBoth(s.t, s.leader, 0, "", as("worker", command)...)
		if strings.Contains(out+notes, "payroll") || !strings.Contains(out, "orders") {
			s.t.Errorf("%s prints %q and says %q", command, out, notes)
		}
	}
}

func TestHiddenLetters_CommandsShowOnlyThoseOfTheUsersTopics(t *testing.T) {
	s := startTwoTeams(t, 1)
	for i := range 2 {
		s.wantOnlyOrders("dlq list billing", "dlq export billing", "dlq show billing 2",
			"sub $dlq.billing --exit-empty", "sub $dlq.billing --last 5 --exit-empty",
			"sub $dlq.billing --count 2 --group g"+strings.Repeat("g", i),
			"sub $dlq.billing --exit-empty --group e"+strings.Repeat("e", i))
		wantCount(t, s.run("worker", "find $dlq.billing --key k --json"), `"sequence"`, 2)
		wantCount(t, s.run("root", "dlq list billing"), "\n", 5)
		s.Stop(0) // the letters are then read from their segment
		s.Restart(0)
		s.leader = s.Broker()
	}
	const note = `hidden from this user: 3; each needs a "consume" grant for its source topic`
	if _, notes := runBoth(t, s.leader, 0, "", as("worker", "dlq list billing")...); !strings.Contains(notes, note) {
		t.Errorf("the list does not say what is missing: %q", notes)
	}
	wantError(t, s.leader, 4, `needs a "consume" grant for its source topic`, as("worker", "dlq show billing 1")...)
}

func TestHiddenLetters_AFollowerHidesThemToo(t *testing.T) {
	s := startTwoTeams(t, 3)
	s.leader = s.Node((s.Leader() + 1) % harness.ClusterSize)
	s.wantOnlyOrders("sub $dlq.billing --exit-empty --read-from follower")
	s.finish(s.join("worker", "g"), 2, 4)
}

func TestHiddenLetters_AGroupKeepsThemForAUserWhoMayReadThem(t *testing.T) {
	s := startTwoTeams(t, 1)
	for group, flags := range map[string]string{"partitioned": "", "queue": "--shared"} {
		s.run("root", "groups create "+group+" --topic $dlq.billing --max-attempts 1 "+flags)
		worker := s.join("worker", group)
		s.finish(worker, 2, 4)
		if group == "partitioned" { // it has only one owner at a time
			harness.Check(t, worker.Close(site.Context(t)))
		}
		s.finish(s.join("hr", group), 1, 3, 5)
	}

	s.run("root", "groups create keyed --topic $dlq.billing --shared --ordered")
	worker := s.join("worker", "keyed") // its letters wait for the hidden ones of their key
	hr := s.join("hr", "keyed")
	for i, k := range []*client.Consumer{hr, worker, hr, worker, hr} {
		s.finish(k, uint64(i+1))
	}

	s.run("root", "groups create ordered --topic $dlq.billing --ordered")
	err := s.join("worker", "ordered").Run(site.Context(t), func(_ context.Context, m *client.Message) error {
		t.Errorf("an ordered group has passed over a dead letter to %d", m.Sequence)
		return nil
	})
	if !errors.Is(err, protocol.CodeAccessDenied) || !strings.Contains(err.Error(), `"consume" grant for its source topic`) {
		t.Errorf("the ordered group ends with: %v", err)
	}
}

func TestHiddenLetters_EachTeamRedrivesItsOwn(t *testing.T) {
	s := startTwoTeams(t, 1)
	out, notes := runBoth(t, s.leader, 0, "", as("worker", "dlq redrive billing")...)
	if out != "2\t3\t0\n" || !strings.Contains(notes, "hidden from this user: 3") || strings.Contains(notes, "any order") {
		t.Errorf("the redrive prints %q and says %q", out, notes)
	}
	wantOutput(t, s.run("worker", "dlq redrive billing"), "0\t3\t0\n")
	wantCount(t, s.run("hr", "dlq list billing --state open"), "payroll", 3)
	wantOutput(t, s.run("hr", "dlq redrive billing"), "3\t0\t0\n")
	wantOutput(t, s.run("hr", "sub payroll --group billing --count 3"), "payroll-1\npayroll-2\npayroll-3\n")
}

func TestHiddenLetters_ErrorTextsOfTheirConsumersAreHidden(t *testing.T) {
	s := startTwoTeams(t, 1)
	s.run("root", "groups create audit --topic $dlq.billing --retry 1h")
	m := <-s.join("hr", "audit").Messages()
	harness.Check(t, m.NackSync(site.Context(t), client.NackOptions{Error: "salary"}))
	const trace = "trace $dlq.billing 0 1 --group audit"
	wantCount(t, s.run("root", trace), "salary", 1)
	wantCount(t, s.run("worker", trace), "salary", 0)
}

func TestHiddenLetters_AWithdrawnGrantHidesThemFromRunningConsumers(t *testing.T) {
	s := startTwoTeams(t, 1)
	ctx := site.Context(t)
	users := teamUsers()
	users["lead"] = `"consume": ["orders", "payroll", "$dlq.billing"], "groups": ["*"]`
	reload := func(letters int) {
		s.auth.write(t, users)
		await.True(t, "the grants are loaded", func() bool {
			out, _, code := runAny(t, s.leader, "", as("lead", "dlq list billing")...)
			return code == 0 && strings.Count(out, "\n") == letters
		})
	}
	reload(5)
	k := s.join("lead", "g")
	s.finish(k, 1, 2, 3, 4, 5)
	reader, err := s.dial("lead").NewReader(ctx, sharedLetters, client.ReaderOptions{From: client.Latest()})
	harness.Check(t, err)
	defer reader.Close()

	users["lead"] = teamUsers()["worker"]
	reload(2)
	for _, topic := range []string{"payroll", "orders"} {
		s.run("root", "pub "+topic+" late")
		source, err := s.dial("root").NewConsumer(ctx, topic, "billing", client.ConsumerOptions{})
		harness.Check(t, err)
		harness.Check(t, (<-source.Messages()).NackSync(ctx, client.NackOptions{Reason: client.NackReject}))
	}
	s.finish(k, 7)
	if m, err := reader.Next(ctx); err != nil || m.Sequence != 7 {
		t.Errorf("the reader got dead letter %d: %v", m.Sequence, err)
	}
}

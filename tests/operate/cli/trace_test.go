package cli

import (
	"encoding/json"
	"strconv"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// traced is a line of trace --json.
type traced struct {
	Group, State, Detail, Addr, At string
	Member                         uint64
	Failures                       int
	LastFailure                    string `json:"last_failure"`
	DeadLetter                     uint64 `json:"dead_letter"`
	Paused, Excluded, Inferred     bool
}

func traceOf(t *testing.T, d *harness.Daemon, group string, sequence int) traced {
	t.Helper()
	var rows []traced
	out := run(t, d, 0, "", "trace", "t", "0", strconv.Itoa(sequence), "--group", group, "--json")
	if err := json.Unmarshal([]byte(out), &rows); err != nil || len(rows) != 1 {
		t.Fatalf("trace prints %q: %v", out, err)
	}
	return rows[0]
}

// wantStates checks the states of the messages from sequence 1 on.
func wantStates(t *testing.T, d *harness.Daemon, group string, states ...string) {
	t.Helper()
	for i, want := range states {
		if got := traceOf(t, d, group, i+1); got.State != want {
			t.Errorf("group %s, message %d: %+v, want %s", group, i+1, got, want)
		}
	}
}

// take joins a group and returns its next n messages.
func take(t *testing.T, c *client.Client, group string, opts client.ConsumerOptions, n int) (messages []*client.Message) {
	t.Helper()
	k, err := c.NewConsumer(t.Context(), "t", group, opts)
	if err != nil {
		t.Fatal(err)
	}
	for range n {
		messages = append(messages, <-k.Messages())
	}
	return messages
}

// settle ends each message: a acknowledges, n asks for a retry, r rejects, and anything else keeps it. The last ACK confirms all before it.
func settle(t *testing.T, messages []*client.Message, actions string) {
	t.Helper()
	for i, action := range actions {
		var err error
		switch action {
		case 'a':
			err = messages[i].AckSync(t.Context())
		case 'n':
			err = messages[i].Nack(protocol.NackRetryLater)
		case 'r':
			err = messages[i].Nack(protocol.NackReject)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

func TestTrace_TellsEachStateAlsoAfterAKill(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	d := startIn(t, dir)
	run(t, d, 0, "", "topics", "create", "t", "--partitions", "1")
	run(t, d, 0, "", "groups", "create", "work", "--topic", "t", "--retry", "1h", "--lease", "10m")
	run(t, d, 0, "", "groups", "create", "idle", "--topic", "t")
	run(t, d, 0, numberedLines(4), "pub", "t")
	run(t, d, 0, "", "pub", "t", "later", "--delay", "1h")
	run(t, d, 0, "", "groups", "create", "late", "--topic", "t", "--from", "latest")
	settle(t, take(t, site.Dial(t, d.ClientAddr), "work", client.ConsumerOptions{}, 4), "-nra")
	await.Equal(t, "the dead letter is stored", "dead-lettered", func() string {
		return traceOf(t, d, "work", 3).State
	})

	wantStates(t, d, "work", "in-flight", "retrying", "dead-lettered", "acknowledged", "delayed")
	if got := traceOf(t, d, "work", 1); got.Member == 0 || !strings.HasPrefix(got.Addr, "127.0.0.1:") || !strings.Contains(got.Detail, "lease until") {
		t.Errorf("in flight: %+v", got)
	}
	if got := traceOf(t, d, "work", 2); got.Failures != 1 || got.LastFailure != "nack" || got.At == "" {
		t.Errorf("retrying: %+v", got)
	}
	if got := traceOf(t, d, "work", 3); got.DeadLetter != 1 || got.LastFailure != "rejected" {
		t.Errorf("dead-lettered: %+v", got)
	}
	wantOutput(t, run(t, d, 0, "", "trace", "t", "0", "4"), "idle\twaiting\t-\nlate\tskipped\t-\nwork\tacknowledged\t-\n")
	wantStates(t, d, "idle", "waiting", "waiting", "waiting", "waiting", "delayed")

	d.Kill()
	d = startIn(t, dir)
	wantStates(t, d, "work", "waiting", "retrying", "dead-lettered", "acknowledged", "delayed")
	// Without its dead letters, the broker cannot tell the two finished messages apart, and must not guess.
	run(t, d, 0, "", "topics", "delete", "$dlq.work")
	wantStates(t, d, "work", "waiting", "retrying", "finished", "finished")
	// The dead letter of an undecided transaction does not stand in for the deleted one.
	run(t, d, 0, "", "tx", "prepare", "t", "undecided", "--producer-group", "work", "--decide-within", "100ms")
	awaitNoOutput(t, d, "tx", "list")
	wantStates(t, d, "work", "waiting", "retrying", "finished", "finished")

	wantError(t, d, 4, "ends at sequence 5", "trace", "t", "0", "6")
	wantError(t, d, 4, "partition 1", "trace", "t", "1", "1")
	wantError(t, d, 4, "no such group", "trace", "t", "0", "1", "--group", "absent")
	wantError(t, d, 2, "SEQUENCE", "trace", "t", "0", "0")
}

func TestTrace_BroadcastGroupHasALinePerMember(t *testing.T) {
	t.Parallel()
	d := startQueue(t, numberedLines(2))
	c := site.Dial(t, d.ClientAddr)
	states := func() (states []string) {
		trace, err := c.Trace(t.Context(), "t", 0, 1, client.TraceOptions{Group: "caches"})
		if err != nil {
			t.Fatal(err)
		}
		for _, g := range trace.Groups {
			states = append(states, g.State.String())
		}
		return states
	}
	for _, actions := range []string{"aa", "ra", "--"} {
		settle(t, take(t, c, "caches", client.ConsumerOptions{Broadcast: true, Start: protocol.StartEarliest}, 2), actions)
	}
	// The second member has acknowledged one message and dropped one, and nothing records which.
	await.Equal(t, "the message is settled", "finished", func() string { return states()[1] })
	wantOutput(t, strings.Join(states(), " "), "acknowledged finished in-flight")
}

func TestTrace_MessageRemovedByRetention(t *testing.T) {
	t.Parallel()
	d := start(t)
	run(t, d, 0, "", "topics", "create", "t", "--partitions", "1", "--index", "--retention", "1s", "--retention-unread", "delete")
	run(t, d, 0, "", "groups", "create", "idle", "--topic", "t")
	run(t, d, 0, "", "pub", "t", "old", "--key", "k")
	await.Equal(t, "retention removes the message", "dropped", func() string {
		run(t, d, 0, "", "topics", "update", "t", "--retention", "1s") // makes retention look at once
		return traceOf(t, d, "idle", 1).State
	})
	out, notes := runBoth(t, d, 0, "", "trace", "t", "0", "1")
	wantOutput(t, out, "idle\tdropped\t-\n")
	if !strings.Contains(notes, "retention or a purge has removed") {
		t.Errorf("standard error is %q", notes)
	}
	wantOutput(t, run(t, d, 0, "", "find", "t", "--key", "k"), "")
}

func TestTrace_MessageRemovedBeforeTheGroupStartedAtAnOlderDelayedOne(t *testing.T) {
	t.Parallel()
	d := start(t)
	run(t, d, 0, "", "topics", "create", "t", "--partitions", "1", "--retention", "1s")
	run(t, d, 0, "", "pub", "t", "later", "--delay", "1d")
	run(t, d, 0, "", "pub", "t", "old", "--key", "k")
	await.Equal(t, "retention removes the message", "", func() string {
		run(t, d, 0, "", "topics", "update", "t", "--retention", "1s") // makes retention look at once
		return run(t, d, 0, "", "find", "t", "--key", "k")
	})
	run(t, d, 0, "", "topics", "update", "t", "--retention", "1d")
	for since, want := range map[string]bool{"1d": true, "2099-01-01T00:00:00Z": false} {
		if _, notes := runBoth(t, d, 0, "", "find", "t", "--key", "k", "--since", since); strings.Contains(notes, "timer store") != want {
			t.Errorf("find --since %s: standard error is %q", since, notes)
		}
	}
	run(t, d, 0, "", "groups", "create", "late", "--topic", "t", "--lease", "10m")
	run(t, d, 0, "", "pub", "t", "new")
	messages := take(t, site.Dial(t, d.ClientAddr), "late", client.ConsumerOptions{}, 1)
	wantStates(t, d, "late", "delayed", "skipped", "in-flight")
	settle(t, messages, "a")
	wantStates(t, d, "late", "delayed", "finished", "acknowledged")
}

func TestTrace_FilteredSharedAndPausedGroups(t *testing.T) {
	t.Parallel()
	d := start(t)
	run(t, d, 0, "", "topics", "create", "t", "--partitions", "1")
	run(t, d, 0, "", "groups", "create", "paid", "--topic", "t", "--tags", "paid")
	run(t, d, 0, "", "groups", "create", "pool", "--topic", "t", "--shared", "--lease", "10m")
	run(t, d, 0, "", "pub", "t", "1", "--tag", "open")
	run(t, d, 0, "", "pub", "t", "2", "--tag", "paid")
	run(t, d, 0, "", "groups", "pause", "paid", "--topic", "t")
	if got := traceOf(t, d, "paid", 1); got.State != "waiting" || !got.Paused || !got.Excluded {
		t.Errorf("before the group has reached it: %+v", got)
	}
	run(t, d, 0, "", "groups", "resume", "paid", "--topic", "t")
	c := site.Dial(t, d.ClientAddr)
	settle(t, take(t, c, "paid", client.ConsumerOptions{}, 1), "a")
	wantStates(t, d, "paid", "filtered", "acknowledged")
	if got := traceOf(t, d, "paid", 1); !got.Inferred || got.Paused {
		t.Errorf("filtered: %+v", got)
	}

	for range 2 {
		take(t, c, "pool", client.ConsumerOptions{CreditCount: 1}, 1)
	}
	first, second := traceOf(t, d, "pool", 1), traceOf(t, d, "pool", 2)
	if first.State != "in-flight" || second.State != "in-flight" || first.Member == second.Member || first.Addr == second.Addr {
		t.Errorf("two members hold one message each: %+v and %+v", first, second)
	}
}

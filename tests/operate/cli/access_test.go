package cli

import (
	"bufio"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// authFile is a path. Each of its users has its name as its token.
type authFile string

func newAuthFile(t *testing.T, users map[string]string) authFile {
	f := authFile(filepath.Join(t.TempDir(), "users.json"))
	f.write(t, users)
	return f
}

// write takes the JSON members of each user by name.
func (f authFile) write(t *testing.T, users map[string]string) {
	t.Helper()
	var list []string
	for name, members := range users {
		list = append(list, fmt.Sprintf(`{"name": %q, "token_digests": ["%x"], %s}`, name, sha256.Sum256([]byte(name)), members))
	}
	next := string(f) + ".new"
	if err := errors.Join(os.WriteFile(next, []byte(`{"users": [`+strings.Join(list, ",")+`]}`), 0o600), os.Rename(next, string(f))); err != nil {
		t.Fatal(err)
	}
}

// config gives the token "root" full rights.
func (f authFile) config() map[string]any {
	return map[string]any{"auth_file": string(f), "auth_token_digests": []string{fmt.Sprintf("%x", sha256.Sum256([]byte("root")))}, "log_level": "info"}
}

func (f authFile) start(t *testing.T) *harness.Daemon {
	t.Helper()
	d := site.Start(t, site.Options{Config: f.config()}).Broker()
	run(t, d, 0, "", as("root", "topics create orders.eu --partitions 1")...)
	return d
}

func as(user, command string) []string { return append(strings.Fields(command), "--token", user) }

func awaitLog(t *testing.T, d *harness.Daemon, text string) {
	t.Helper()
	await.True(t, "the broker logs "+text, func() bool { return strings.Contains(d.Log(), text) })
}

func TestAccess_CommandsWorkWithTheirGrantAndNameAMissingOne(t *testing.T) {
	t.Parallel()
	d := newAuthFile(t, map[string]string{
		"shop":    `"publish": ["orders.*"]`,
		"billing": `"consume": ["orders.*"], "groups": ["billing*"]`,
		"support": `"publish": ["orders.*"], "consume": ["$dlq.billing", "orders.*"]`,
		"ops":     `"admin": ["orders.*"]`,
	}).start(t)
	run(t, d, 0, "", as("shop", "topics create orders.eu")...) // it exists
	run(t, d, 0, "", as("shop", "pub orders.eu a b")...)
	run(t, d, 0, "", as("ops", "groups create billing --topic orders.eu --max-attempts 1")...)
	wantOutput(t, run(t, d, 0, "", as("billing", "sub orders.eu --exit-empty")...), "a\nb\n")
	wantOutput(t, run(t, d, 0, "", as("billing", "sub orders.eu --group billing2 --from 2 --exit-empty")...), "b\n")
	run(t, d, 0, "", as("billing", "sub orders.eu --group billing --exit-empty --exec false")...)
	waitDLQ(t, d, "orders.eu", "billing", 2)
	wantCount(t, run(t, d, 0, "", as("support", "dlq list billing")...), "\n", 2)
	wantOutput(t, run(t, d, 0, "", as("support", "dlq redrive billing")...), "2\t0\t0\n")

	// This user may look the topic up, so pub gets as far as its summary.
	summary, refusal := runBoth(t, d, 4, "", as("billing", "pub orders.eu x")...)
	if !strings.HasPrefix(summary, "0\t0\t") || !strings.Contains(refusal, `user "billing" needs a "publish" grant for topic "orders.eu"`) {
		t.Errorf("a refused pub prints %q and says %s", summary, refusal)
	}
	for _, c := range []struct{ user, command, says string }{
		{"wrong", "pub orders.eu x", "AUTH_FAILED"},
		{"shop", "pub payroll x", `grant for topic "payroll"`},
		{"shop", "sub orders.eu --exit-empty", `needs a "consume" grant`},
		{"ops", "sub orders.eu --group g", `needs a "consume" grant`},
		{"billing", "sub orders.eu --group shipping", `needs a "groups" pattern for group "shipping"`},
		{"billing", "dlq list billing", `grant for topic "$dlq.billing"`},
		{"billing", "groups reset billing --topic orders.eu --to earliest", `needs an "admin" grant`},
		{"shop", "topics create orders.us", `needs an "admin" grant`},
		{"shop", "topics delete orders.eu", `needs an "admin" grant`},
		{"ops", "cluster finalize", `needs an "admin" grant for "*"`},
	} {
		wantError(t, d, 4, c.says, as(c.user, c.command)...)
	}
	run(t, d, 0, "", as("ops", "topics delete orders.eu")...)
	awaitLog(t, d, "event=audit.change user=ops remote=127.0.0.1:")
	awaitLog(t, d, "transport=tcp op=topic.delete topic=orders.eu\n")
}

func TestAccess_AReloadStopsRunningConsumers(t *testing.T) {
	t.Parallel()
	const consume = `"consume": ["orders.*"]`
	f := newAuthFile(t, map[string]string{"revoked": consume, "reduced": consume, "kept": consume})
	d := f.start(t)
	run(t, d, 0, "", as("root", "pub orders.eu first")...)
	follow := func(user, flags string) (*started, *bufio.Reader) {
		s := launch(t, d, as(user, "sub orders.eu "+flags)...)
		out := bufio.NewReader(s.stdout)
		wantLine(t, out, "first")
		return s, out
	}
	revoked, _ := follow("revoked", "--group revoked")
	member, _ := follow("reduced", "--group reduced")
	reader, _ := follow("reduced", "--from earliest")
	_, kept := follow("kept", "--group kept")

	f.write(t, map[string]string{"kept": `"consme": []`})
	awaitLog(t, d, "event=access.reload_failed")
	wantError(t, d, 2, `line 1: unknown key "consme"`, "auth", "check", string(f))
	wantOutput(t, run(t, d, 0, "", as("revoked", "sub orders.eu --exit-empty")...), "first\n")

	f.write(t, map[string]string{"reduced": `"publish": ["orders.*"]`, "kept": consume, "new": `"publish": ["orders.*", "x"]`})
	for s, says := range map[*started]string{revoked: "AUTH_FAILED", member: "ACCESS_DENIED", reader: "ACCESS_DENIED"} {
		if code, said := s.end(t); code != 4 || !strings.Contains(said, says) {
			t.Errorf("%v: exit code %d, without %s in: %s", s.Args, code, says, said)
		}
	}
	run(t, d, 0, "", as("new", "pub orders.eu second")...)
	wantLine(t, kept, "second")
	wantOutput(t, run(t, d, 0, "", "auth", "check", string(f), "--topic", "x"), "new\t1\tx\t-\tnew*\t-\t0\t0\n")
}

func TestAccess_QuotasDelayMessagesButLoseNone(t *testing.T) {
	t.Parallel()
	d := newAuthFile(t, map[string]string{
		"slow": `"publish": ["*"], "consume": ["*"], "publish_bytes_per_second": 200000, "consume_bytes_per_second": 200000`,
	}).start(t)
	var lines strings.Builder
	for i := range 600 {
		fmt.Fprintf(&lines, "%01000d\n", i)
	}
	run(t, d, 0, lines.String(), as("slow", "pub orders.eu")...)
	awaitLog(t, d, "event=audit.throttled user=slow")
	wantOutput(t, run(t, d, 0, "", as("slow", "sub orders.eu --group g --count 600")...), lines.String())
	wantOutput(t, run(t, d, 0, "", as("slow", "sub orders.eu --exit-empty")...), lines.String())
}

func TestAccess_AClusterAppliesGrantsAfterAFailover(t *testing.T) {
	t.Parallel()
	f := newAuthFile(t, map[string]string{"shop": `"publish": ["orders"], "admin": ["orders"]`})
	cluster := site.Start(t, site.Options{Nodes: 3, Config: f.config()})
	c, err := client.Dial(t.Context(), cluster.Addrs(), client.WithToken("shop"))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := c.Declare(t.Context(), "orders", client.DeclareOptions{}); err != nil {
		t.Fatal(err)
	}
	leader := cluster.Leader()
	cluster.Node(leader).Kill()
	p, err := c.NewProducer(t.Context(), "orders", client.ProducerOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := p.Send(t.Context(), client.Record{Value: []byte("v")}); err != nil {
		t.Error(err)
	}
	if _, err := c.NewConsumer(t.Context(), "orders", "g", client.ConsumerOptions{}); !errors.Is(err, client.ErrAccessDenied) {
		t.Errorf("consuming without a grant: %v", err)
	}
}

package latency

import (
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// startSecure starts a cluster with TLS and three users, whose tokens are their names. The user shop has a grant only on
// the topic orders.
func startSecure(t *testing.T) (f *site.Fixture, caFile string, root *client.Client) {
	ca := testca.New(t)
	secure := &tls.Config{RootCAs: ca.Pool}
	digest := func(token string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(token))) }
	users := filepath.Join(t.TempDir(), "users.json")
	harness.Check(t, os.WriteFile(users, fmt.Appendf(nil,
		`{"users":[{"name":"shop","token_digests":[%q],"publish":["orders"]},
			{"name":"monitor","token_digests":[%q],"monitor":true}]}`, digest("shop"), digest("monitor")), 0o600))
	f = site.Prepare(t, site.Options{Nodes: 3, Admin: harness.AdminAccess{Token: "root", TLS: secure}})
	cert, key := ca.Issue("broker", f.Site.Host)
	for _, n := range f.Nodes {
		maps.Copy(n.Config, site.Config{
			"tls_cert_file": cert, "tls_key_file": key, "admin_tls": true, "admin_auth": true,
			"auth_file": users, "auth_token_digests": []string{digest("root")},
		})
	}
	f.Start()
	return f, ca.File, site.Dial(t, f.Addrs(), client.WithToken("root"), client.WithTLS(secure))
}

// The machine may be busy, so this test expects no particular cause.
func TestLatency_OverTLSWithGrantsAndANodeDown(t *testing.T) {
	t.Parallel()
	f, caFile, root := startSecure(t)
	publish(t, root, "orders", 100, 20*time.Millisecond)
	publish(t, root, "payroll", 100, 20*time.Millisecond)
	consume(t, root, "orders")
	leader := f.Leader()
	follower, other := (leader+1)%3, (leader+2)%3
	as := func(user string, nodes ...int) []string {
		var addrs []string
		for _, id := range nodes {
			addrs = append(addrs, "https://"+f.Nodes[id].AdminAddr)
		}
		return []string{"--duration", "1s", "--token", user, "--tls-ca", caFile, "--admin", strings.Join(addrs, ",")}
	}
	eventually := func(what string, args []string, holds func(report) bool) {
		t.Helper()
		await.Until(t, what, func() error {
			r := measure(t, args...)
			if !holds(r) {
				return fmt.Errorf("the report is %s", r.text)
			}
			return nil
		})
	}

	eventually("one follower reports all nodes and topics", as("root", follower), func(r report) bool {
		return len(r.Nodes) == 3 && len(r.Missing) == 0 && len(r.Topics) == 2 && r.Delivery.Count > 0
	})
	eventually("a topic has only its own figures", append(as("root", follower), "payroll"), func(r report) bool {
		return r.Publish.Count > 0 && r.Delivery.Count == 0
	})
	_, err := root.DeclareGroup(t.Context(), "payroll", "absent", client.GroupOptions{})
	harness.Check(t, err)
	eventually("the monitor grant shows the leader's topics and waits", as("monitor", follower), func(r report) bool {
		return len(r.Nodes) == 3 && len(r.Topics) == 2 && strings.Contains(r.text, "no_members")
	})
	for _, node := range []int{leader, follower} {
		eventually("a user sees the topic of its grant", as("shop", node), func(r report) bool {
			if strings.Contains(r.text, "payroll") {
				t.Fatalf("a topic is shown without a grant: %s", r.text)
			}
			return len(r.Topics) == 1
		})
	}
	for _, c := range []struct{ user, topic, want string }{
		{"shop", "payroll", "grant"}, {"shop", "absent", "grant"}, {"root", "absent", `there is no topic "absent"`},
	} {
		_, stderr, code := runLatency(t, append(as(c.user, follower), c.topic)...)
		if code != 4 || !strings.Contains(stderr, c.want) {
			t.Errorf("%s as %s: exit code %d: %s", c.topic, c.user, code, stderr)
		}
	}

	f.Node(other).Kill()
	eventually("the node that is down is missing", as("shop", other, follower), func(r report) bool {
		return len(r.Missing) == 1 && r.Missing[0].NodeID == other && r.Publish.Count > 0
	})
	stdout, stderr, _ := runLatency(t, as("shop", other, follower)...)
	if !strings.Contains(stdout, fmt.Sprintf("Missing: node %d did not respond", other)) {
		t.Errorf("the text does not name the node:\n%s%s", stdout, stderr)
	}
	t.Log("\n" + stdout)
}

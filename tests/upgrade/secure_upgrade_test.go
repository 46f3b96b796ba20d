package upgrade

import (
	"crypto/tls"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// lastWithOpenDefaults leaves its peer links, its admin port and other users' groups open unless it is told otherwise.
var lastWithOpenDefaults = releases[8]

// The operator upgrades, rolls back, upgrades again and finalizes, and takes only the documented steps. The clients
// stay the same and keep running.
func TestRollingUpgrade_WithUsersAndTLSFailsOnlyWhatItsStepsAnnounce(t *testing.T) {
	needRelease(t, lastWithOpenDefaults)
	c := prepareSecureCluster(t, lastWithOpenDefaults)
	c.addUser("shop", "--publish orders,clicks,notes")
	c.addUser("worker", "--consume orders")
	c.addUser("analytics", "--consume clicks")
	c.startAll(c.release)
	for _, topic := range []string{"orders", "clicks", "notes"} {
		c.operate(c.release, "topics create "+topic+" --partitions 2")
	}
	traffics := []*traffic{
		c.startNativeTraffic("orders", "shop", "worker", "billing"),
		c.startKafkaTraffic("clicks", "shop", "analytics", "analytics-eu"), // named after its user, so it needs no step
	}
	wantService := func() {
		t.Helper()
		c.operate(current, "cluster status --wait")
		for _, tr := range traffics {
			tr.awaitReceived(10)
		}
		for i := range c.Nodes {
			c.wantAdminPort(i)
		}
	}

	notes := c.checkConfig()
	for _, setting := range []string{"peer_tls", "admin_auth", "admin_tls", "dlq_retention_ms"} {
		if !strings.Contains(notes, setting) {
			t.Errorf("--check-config does not name %s:\n%s", setting, notes)
		}
	}
	c.keepGroups("worker", notes)
	c.addUser("prometheus", "--monitor")
	c.awaitUser("prometheus")
	wantService()

	// With the leader last, the release leads upgraded nodes on the way up, and is led by one on the way back.
	for _, v := range []*version{current, c.release, current} {
		for _, i := range c.leaderLast() {
			if v == c.release {
				c.Nodes[i].Config["dlq_retention_ms"] = 0 // the release would otherwise remove old dead letters
			}
			c.replace(i, v)
			wantService()
		}
	}
	for i := range c.Nodes {
		if log := c.Node(i).Log(); !strings.Contains(log, "tls=true") || strings.Contains(log, "tls=false") {
			t.Errorf("node %d has had a peer link without TLS:\n%s", i, log)
		}
	}

	r := execute(t, nil, "", current.mortarmq, c.argsOf("root", needsNewestLevel)...)
	if r.code == 0 || !strings.Contains(r.stderr, "mortarmq cluster finalize") {
		t.Errorf("a new feature before finalize: got %+v, want an error that names the command", r)
	}
	if level := c.operate(current, "cluster finalize"); level != strconv.Itoa(int(feature.Newest)) {
		t.Errorf("finalizing reached level %s", level)
	}
	c.operate(current, needsNewestLevel)
	wantService()
	for _, tr := range traffics {
		tr.finish(c.deployment)
	}
	c.awaitStored(c.leader(), "notes", c.noteCount)
	c.wantNoRejectedFrames()
}

// A secureCluster has users and a certificate, admin ports that are not bound to loopback, and otherwise the defaults.
type secureCluster struct {
	*deployment
	ca       *testca.Authority
	tls      *tls.Config
	web      *http.Client
	authFile string
	tokens   map[string]string // by user
	// noteCount is the number of messages that were published over HTTP.
	noteCount uint64
}

// prepareSecureCluster returns a cluster whose nodes have not started, and whose only user is root.
func prepareSecureCluster(t *testing.T, release *version) *secureCluster {
	c := &secureCluster{
		deployment: release.prepare(t, threeNodes), ca: testca.New(t),
		authFile: filepath.Join(t.TempDir(), "users.json"), tokens: map[string]string{},
	}
	c.tls = &tls.Config{RootCAs: c.ca.Pool}
	c.web = &http.Client{Transport: &http.Transport{TLSClientConfig: c.tls, DisableKeepAlives: true}}
	c.addUser("root", "--admin * --publish * --consume *")
	cert, key := c.ca.Issue("broker", c.Site.Host)
	for i, port := range wildcardPorts(t, len(c.Nodes)) {
		n := c.Nodes[i]
		n.AdminAddr, n.Admin.Token = net.JoinHostPort(c.Site.Host, port), c.tokens["root"]
		maps.Copy(n.Config, site.Config{
			"tls_cert_file": cert, "tls_key_file": key, "tls_ca_file": c.ca.File, "auth_file": c.authFile,
			"listen_admin": "0.0.0.0:" + port,
		})
	}
	return c
}

// wildcardPorts returns ports that are free on every address. They are above the harness's, which other tests hold on
// their own hosts, and below those of outgoing connections.
func wildcardPorts(t *testing.T, count int) (ports []string) {
	await.Until(t, "the ports are free", func() error {
		first := 30_000 + rand.N(2_000)
		ports = nil
		for i := range count {
			ports = append(ports, strconv.Itoa(first+i))
			l, err := net.Listen("tcp", "0.0.0.0:"+ports[i])
			if err != nil {
				return err
			}
			l.Close()
		}
		return nil
	})
	return ports
}

func (c *secureCluster) addUser(name, grants string) {
	args := append([]string{"users", "add", name, "--file", c.authFile}, strings.Fields(grants)...)
	c.tokens[name] = strings.TrimSpace(execute(c.t, nil, "", c.release.mortarmq, args...).output(c.t))
}

// awaitUser waits until every node has reloaded the auth file with this user. They all run the release.
func (c *secureCluster) awaitUser(name string) {
	for _, n := range c.Nodes {
		await.True(c.t, "the node knows "+name, func() bool {
			status, _ := c.request(http.MethodGet, "http://"+n.AdminAddr+"/api/v1/topics", name, "")
			return status != http.StatusUnauthorized
		})
	}
}

// checkConfig returns what the current broker says of the configuration of a running node.
func (c *secureCluster) checkConfig() string {
	r := execute(c.t, nil, "", current.mortard, "--config", c.Nodes[0].DataDir+".json", "--check-config")
	return r.output(c.t) + r.stderr
}

// keepGroups adds the line that --check-config has printed for a user to its entry.
func (c *secureCluster) keepGroups(user, notes string) {
	t, name := c.t, strconv.Quote(user)
	line := regexp.MustCompile(`user ` + name + ` .*("groups": \[.*\])`).FindStringSubmatch(notes)
	if line == nil {
		t.Fatalf("--check-config has no line for user %s:\n%s", name, notes)
	}
	text, err := os.ReadFile(c.authFile)
	check(t, err)
	edited := strings.Replace(string(text), name+",", name+", "+line[1]+",", 1)
	check(t, os.WriteFile(c.authFile+".new", []byte(edited), 0o600))
	check(t, os.Rename(c.authFile+".new", c.authFile))
	if notes := c.checkConfig(); strings.Contains(notes, name) {
		t.Fatalf("--check-config still names user %s:\n%s", name, notes)
	}
}

// argsOf returns the arguments with which a user runs a command of mortarmq.
func (c *secureCluster) argsOf(user, command string) []string {
	return append(strings.Fields(command), "--server", c.Addrs(), "--admin", c.AdminAddrs(),
		"--tls-ca", c.ca.File, "--token", c.tokens[user])
}

// operate runs a command of v's mortarmq as root.
func (c *secureCluster) operate(v *version, command string) string {
	c.t.Helper()
	return strings.TrimSpace(execute(c.t, nil, "", v.mortarmq, c.argsOf("root", command+" --timeout=1m")...).output(c.t))
}

// replace restarts node i as version v.
func (c *secureCluster) replace(i int, v *version) {
	c.t.Helper()
	c.Nodes[i].Admin.TLS = nil
	if v == current {
		c.Nodes[i].Admin.TLS = c.tls
	}
	c.restart(i, v)
}

// wantAdminPort checks that node i serves probes as before, and the other callers once they have taken their steps.
func (c *secureCluster) wantAdminPort(i int) {
	c.t.Helper()
	want := func(status int, method, url, user, body string) {
		c.t.Helper()
		if got, text := c.request(method, url, user, body); got != status {
			c.t.Errorf("%s %s as %q: got %d, want %d: %.300s", method, url, user, got, status, text)
		}
	}
	base := "http://" + c.Nodes[i].AdminAddr
	want(http.StatusOK, http.MethodGet, base+"/healthz", "", "")
	want(http.StatusOK, http.MethodGet, base+"/readyz", "", "")
	withoutToken := http.StatusOK
	if c.Nodes[i].Binary == current.mortard {
		want(http.StatusBadRequest, http.MethodGet, base+"/metrics", "prometheus", "")
		base, withoutToken = "https://"+c.Nodes[i].AdminAddr, http.StatusUnauthorized
	}
	want(withoutToken, http.MethodGet, base+"/metrics", "", "")
	want(http.StatusOK, http.MethodGet, base+"/metrics", "prometheus", "")
	// A follower forwards this to the leader, which may run the other version.
	want(http.StatusOK, http.MethodPost, base+"/api/v1/topics/notes/messages", "shop", `{"messages":[{"value":"x"}]}`)
	c.noteCount++
}

// request sends no token if user is empty.
func (c *secureCluster) request(method, url, user, body string) (status int, text string) {
	t := c.t
	t.Helper()
	req, err := http.NewRequestWithContext(bounded(t), method, url, strings.NewReader(body))
	check(t, err)
	req.Header.Set("Content-Type", "application/json")
	if user != "" {
		req.Header.Set("Authorization", "Bearer "+c.tokens[user])
	}
	resp, err := c.web.Do(req)
	check(t, err)
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	check(t, err)
	return resp.StatusCode, string(b)
}

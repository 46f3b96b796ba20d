//go:build interop

package deploy

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/doctest"
	"github.com/mortarmq/mortarmq/internal/version"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

const (
	clusterPage = "operating/cluster.md"
	usersPage   = "operating/users.md"
)

var nodeNames = []string{"mq0.example", "mq1.example", "mq2.example"}

// operator follows the pages about a secure cluster from a fourth host.
type operator struct{ *host }

// follow runs the commands of a section, for some of the hosts.
func (o operator) follow(page, heading string, hosts ...string) {
	o.t.Helper()
	built := strings.NewReplacer("amd64", runtime.GOARCH, "_"+version.Next[1:]+"_", "_"+testVersion[1:]+"_")
	script := built.Replace(strings.Join(commands(o.t, page, heading), ""))
	o.run("hosts=(" + strings.Join(hosts, " ") + ")\n" + onABusyMachine.Replace(script))
}

// onABusyMachine gives the manual's commands more time. It repeats a transfer only if the target is not ready, as when
// it has stalled for 2 s.
var onABusyMachine = strings.NewReplacer(
	"cluster status --wait", "cluster status --wait --timeout 3m",
	"mortarmq leader transfer 1\n", `until out=$(mortarmq leader transfer 1 --timeout 3m 2>&1); do
		grep 'remains the leader' <<<"$out" || { echo "$out" >&2; exit 1; }
	done
`)

func (o operator) application(node, tokenFile string) application {
	trust := &tls.Config{RootCAs: x509.NewCertPool()}
	trust.RootCAs.AppendCertsFromPEM([]byte(o.run("cat prod/ca.crt")))
	return application{o.host, node, strings.TrimSpace(o.run("cat " + tokenFile)), trust}
}

func (o operator) status() string { return o.run("mortarmq cluster status --timeout 1m") }

func setUpASecureCluster(t *testing.T, deb string) {
	if strings.Contains(readFile(t, doctest.Root(t), "docs", clusterPage), "\n## 7.") {
		t.Fatal("the page has more than six steps")
	}
	o := operator{newNetwork(t, append([]string{"workstation"}, nodeNames...)...).first}
	o.run(fmt.Sprintf("cp %q .; dpkg -i *.deb", deb))
	began := time.Now()
	for step := 1; step <= 6; step++ {
		o.follow(clusterPage, fmt.Sprint(step, ". "), nodeNames...)
	}
	t.Logf("the six steps took %v", time.Since(began).Round(time.Second))
	for _, name := range nodeNames {
		o.hosts[name].run("grep -q tls=true /var/log/mortarmq.log && ! grep tls=false /var/log/mortarmq.log >&2")
	}
	follower, _, _ := strings.Cut(mustMatch(t, "cluster status", o.status(), `\S+\tfollower`), ":")
	o.checkMonitoringUser(follower)

	o.follow(usersPage, "Add a user", nodeNames...)
	o.follow(usersPage, "Grants", nodeNames...)
	o.follow(usersPage, "Rotate a token", nodeNames...)
	o.awaitShop(http.StatusOK, nodeNames...)
	stop := keepPublishing(t, o.application(follower, "shop.token"))
	o.renew()
	published := stop()
	stored := strings.Fields(o.run("mortarmq sub orders --group check --exit-empty"))
	slices.Sort(stored)
	if !slices.Equal(stored, published) {
		t.Errorf("stored %q, published %q", stored, published)
	}
	await.Until(t, "health has no notes", func() error { // a node that stalls loses its links for a moment
		switch status := o.status(); {
		case strings.Contains(status, "cannot forward"), strings.Contains(status, "certificate"),
			strings.Contains(status, "auth rules"):
			return await.Permanent(errors.New(status))
		case strings.Contains(status, "; "):
			return errors.New(status)
		}
		return nil
	})
	for _, name := range nodeNames { // the nodes' checks of each other must not look like failing clients
		o.run(`curl -sS --cacert prod/ca.crt --oauth2-bearer "$(cat prod/prometheus.token)" \
			https://` + name + `:7190/metrics
			# => mortarmq_network_auth_failures_total 0
			# => mortarmq_network_tls_failures_total 0`)
	}
	o.replaceCA(follower)
	o.upgrade()
	o.follow(clusterPage, "Transfer the leadership", nodeNames...)
	o.diagnose()
	o.restoreCluster()
	o.addShards()

	o.follow(usersPage, "Remove a user", nodeNames[:2]...)
	o.awaitShop(http.StatusUnauthorized, nodeNames[:2]...)
	await.Equal(t, "both nodes name the one that was missed", 2, func() int {
		time.Sleep(time.Second) // each call starts several processes
		return strings.Count(o.status(), "auth rules differ from those of node 2")
	})
	probe := o.application(follower, "/dev/null")
	check(t, probe.request(site.Context(t), http.MethodGet, "/readyz", "", http.StatusOK))
}

// awaitShop waits until the nodes respond to the user shop with a status.
func (o operator) awaitShop(status int, nodes ...string) {
	for _, node := range nodes {
		shop := o.application(node, "shop.token")
		await.Until(o.t, "the users are reloaded", func() error {
			return shop.request(o.t.Context(), http.MethodGet, "/api/v1/topics", "", status)
		})
	}
}

func (o operator) checkMonitoringUser(node string) {
	t, ctx, prometheus := o.t, site.Context(o.t), o.application(node, "prod/prometheus.token")
	check(t, o.application(node, "/dev/null").request(ctx, http.MethodGet, "/metrics", "", http.StatusUnauthorized))
	check(t, prometheus.request(ctx, http.MethodGet, "/metrics", "", http.StatusOK))
	for _, path := range []string{"/api/v1/topics/orders/messages", "/debug/pprof/heap", "/debug/settings"} {
		check(t, prometheus.request(ctx, http.MethodGet, path, "", http.StatusForbidden))
	}
	for name, publish := range publishers {
		if publish(prometheus, ctx, "forbidden") == nil {
			t.Errorf("the monitoring user can publish with the %s client", name)
		}
	}
	o.run("mortarmq sub orders --group g --count 1 --token-file prod/prometheus.token 2>&1 | grep ACCESS_DENIED")
}

// renew renews the certificates, and waits until every port presents the new one.
func (o operator) renew() {
	before := o.run("cat prod/*/node.crt")
	o.follow(clusterPage, "Renew the certificates", nodeNames...)
	for _, node := range nodeNames {
		chain, anyone := o.run("cat prod/"+node+"/node.crt"), o.application(node, "/dev/null")
		if strings.Contains(before, chain) {
			o.t.Fatalf("the certificate of %s is unchanged", node)
		}
		want, _ := pem.Decode([]byte(chain))
		for _, port := range []string{":7188", ":7190", ":9092", ":8081"} {
			await.True(o.t, node+port+" has the new certificate", func() bool {
				conn, err := anyone.dialTLS(o.t.Context(), "tcp", node+port)
				check(o.t, err)
				defer conn.Close()
				return bytes.Equal(conn.(*tls.Conn).ConnectionState().PeerCertificates[0].Raw, want.Bytes)
			})
		}
	}
}

// replaceCA follows the manual while clients publish. Afterward the old CA verifies nothing, and the new one suffices.
func (o operator) replaceCA(follower string) {
	steps := commands(o.t, "reference/security.md", "Replace the CA")
	hosts, outdated := "hosts=("+strings.Join(nodeNames, " ")+")\n", o.application(follower, "shop.token")
	o.run(hosts + steps[0])
	stop := keepPublishing(o.t, o.application(follower, "shop.token"))
	o.run(hosts + steps[1] + steps[2])
	stop()
	keepPublishing(o.t, o.application(follower, "prod/admin.token"))() // another user needs new connections
	err := outdated.request(site.Context(o.t), http.MethodGet, "/readyz", "", http.StatusOK)
	if !errors.As(err, new(x509.UnknownAuthorityError)) {
		o.t.Errorf("a client with only the old CA got %v", err)
	}
}

// keepPublishing publishes with every kind of client, from before it returns until after stop is called. Any failure
// fails the test. stop returns the values, sorted.
func keepPublishing(t *testing.T, a application) (stop func() []string) {
	var (
		ctx      = site.Context(t)
		running  sync.WaitGroup
		stopping atomic.Bool
		mu       sync.Mutex
		values   []string
	)
	stop = func() []string {
		stopping.Store(true)
		running.Wait()
		slices.Sort(values)
		return values
	}
	t.Cleanup(func() { t.Logf("%d messages were published", len(stop())) })
	for name, publish := range publishers {
		send := func(n int) {
			value := fmt.Sprint(name, n)
			if err := publish(a, ctx, value); err != nil {
				t.Errorf("publishing %s: %v", value, err)
			}
			mu.Lock()
			defer mu.Unlock()
			values = append(values, value)
		}
		send(0)
		running.Go(func() {
			for n, last := 1, false; !last; n++ {
				time.Sleep(100 * time.Millisecond)
				last = stopping.Load()
				send(n)
			}
		})
	}
	return stop
}

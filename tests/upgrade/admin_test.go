package upgrade

import (
	"fmt"
	"io"
	"maps"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// routes covers every route and query parameter of the admin server, by the first supported release that has it.
var routes = [][]string{9: {
	"/", "/healthz", "/broker", "/leader", "/metrics", "/missing",
	"/topics", "/topics?leader=required",
	"/groups", "/groups?topic=jobs", "/groups/workers", "/groups/workers?topic=jobs", "/groups/missing",
	"/stats", "/stats?topic=jobs", "/stats?group=workers", "/stats?topic=jobs&group=workers&unsettled=listed", "/stats?topic=missing",
	"/debug/pprof/", "/debug/pprof/cmdline", "/debug/pprof/symbol", "/debug/pprof/heap",
	"/readyz", "/readyz?scope=node", "/nodes", "/features", "/ui/",
	"/api/v1/cluster", "/api/v1/topics", "/api/v1/topics/jobs", "/api/v1/topics/missing",
	"/api/v1/topics/jobs/partitions/0/messages", "/api/v1/topics/jobs/partitions/0/messages/1/trace",
	"/api/v1/topics/jobs/find?key=k", "/api/v1/groups", "/api/v1/kafka-groups", "/api/v1/topics/jobs/groups/workers",
	"/api/v1/dead-letters/workers",
	"/api/v1/history?after=2200-01-01T00:00:00Z", "/api/v1/topics?sort=disk_bytes&contains=job",
	"/api/v1/groups?sort=due",
	"/api/v1/topics/jobs/messages?limit=2", "/api/v1/topics/jobs/messages?partitions=0&contains=b&value_bytes=1",
	"/api/v1/topics/jobs/find?key_base64=aw%3D%3D", "/api/v1/dead-letters/workers?contains=a",
	"/debug/settings", "/debug/stall-trace", "/groups/analytics",
	"/api/v1/kafka-groups?topic=clicks&sort=lag", "/api/v1/kafka-groups/analytics", "/api/v1/kafka-groups/missing",
	"/metrics?scope=totals", "/metrics?topic=job*", "/metrics?scope=unknown",
	"/api/v1/topics/jobs/groups/workers/retries",
	"/groups/texters", "/stats?topic=texts&group=texters", "/api/v1/topics/texts/groups/texters",
	"/api/v1/topics/texts/groups/texters/running", "/api/v1/topics/texts/groups/texters/running?partition=0&limit=1",
	"/api/v1/topics/texts/groups/texters/delayed",
	"/api/v1/latency?target_ms=0", // a report's lists differ between runs, so the OpenAPI document stands for it
	"/api/v1/groups?sort=lag_ms&topic=jobs", "/api/v1/kafka-groups?sort=lag_ms",
}}

// samplingRoutes take a second each, so only the standalone broker is asked.
var samplingRoutes = []string{"/debug/pprof/profile?seconds=1", "/debug/pprof/trace?seconds=1", "/debug/pprof/block?seconds=1", "/debug/pprof/mutex?seconds=1"}

var (
	metricType   = regexp.MustCompile(`(?m)^# TYPE (\w+) (\w+)$`)
	metricSample = regexp.MustCompile(`(?m)^\w+(\{.*\})?`)
	// Which node has which role differs between runs, and so do the directories.
	volatileLabel = regexp.MustCompile(`\b(node|peer|follower|dir)="[^"]+"`)
	// The list of features grows, and measurements come and go with time and with a node's role.
	unstableFact = regexp.MustCompile(`/features #0\.features$|` +
		`(/nodes #0|\.nodes)\[\d\]\.(flush_ms|lag_bytes|round_trip_ms)$|/cluster #0\.latency|_per_s$`)
)

func TestAdmin_KeepsItsRoutesFieldsAndMetrics(t *testing.T) {
	forReleases(t, supported, func(t *testing.T, release *version) {
		for _, top := range []topology{standalone, threeNodes} {
			t.Run(top.name, func(t *testing.T) {
				t.Parallel()
				released := adminSurface(t, release, top, release)
				release.compareInterface(t, released, adminSurface(t, release, top, current), 400)
			})
		}
	})
}

func adminSurface(t *testing.T, release *version, top topology, v *version) surface {
	s, d := surface{}, release.deploy(t, top, v)
	defer d.killAll()
	seedRunningJob(d)
	awaitOldestJob(d)
	seedDeadLetters(d)
	seedKafkaGroup(d)
	d.awaitPeerClocks()
	awaitTimeLags(d, v)
	routes := upTo(release, routes)
	awaitNewCensus(d, d.leader())
	s.addRoutes(t, "leader", d.Node(d.leader()).AdminAddr, routes)
	if top == standalone {
		s.addRoutes(t, "leader", d.AdminAddrs(), samplingRoutes)
		return s
	}
	follower := d.leaderLast()[0]
	d.awaitStored(follower, "$dlq.workers", 2)
	awaitKafkaGroup(d, follower)
	awaitNewCensus(d, follower)
	s.addRoutes(t, "follower", d.Node(follower).AdminAddr, routes)
	return s
}

// awaitNewCensus waits until node i has replaced the statistics that its requests share for a second. The oldest jobs
// and the order of sorted lists come from those, so until then they may lack what was just seeded.
func awaitNewCensus(d *deployment, i int) {
	const route = "/api/v1/cluster"
	taken := func() string {
		var cluster struct{ Time string }
		check(d.t, d.Node(i).FetchJSON(route, &cluster))
		return cluster.Time
	}
	before := taken()
	await.True(d.t, "the node has new statistics", func() bool { return taken() != before })
}

// getRoute waits for status 200 from the health routes, because a new cluster serves before all its links are up.
func getRoute(t *testing.T, addr, route string) (resp *http.Response, body []byte) {
	health := route == "/healthz" || strings.HasPrefix(route, "/readyz")
	await.Until(t, route+" responds", func() (err error) {
		resp, err = (&http.Client{Timeout: await.Limit}).Get("http://" + addr + route)
		check(t, err)
		defer resp.Body.Close()
		body, err = io.ReadAll(resp.Body)
		check(t, err)
		if health && resp.StatusCode != http.StatusOK {
			return fmt.Errorf("status %d: %s", resp.StatusCode, body)
		}
		return nil
	})
	return resp, body
}

// addRoutes records each route's status and content type, the types of its JSON fields, and the types and labels of the metrics.
func (s surface) addRoutes(t *testing.T, role, addr string, routes []string) {
	for _, route := range routes {
		resp, body := getRoute(t, addr, route)
		name := role + " GET " + route
		contentType, _, _ := strings.Cut(resp.Header.Get("Content-Type"), ";")
		s[name] = fmt.Sprint(resp.StatusCode, " ", contentType)
		for header := range resp.Header {
			if strings.Contains(strings.ToLower(header), "mortar") {
				s[name+" header "+header] = "present"
			}
		}
		if contentType == "application/json" {
			s.addJSON(name, string(body), func(string) bool { return true })
			maps.DeleteFunc(s, func(fact, _ string) bool { return unstableFact.MatchString(fact) })
		}
		if query, ok := strings.CutPrefix(route, "/metrics"); ok {
			for _, m := range metricType.FindAllStringSubmatch(string(body), -1) {
				s[role+query+" metric "+m[1]] = m[2]
			}
			for _, series := range metricSample.FindAllString(string(body), -1) {
				s[role+query+" series "+volatileLabel.ReplaceAllString(series, "$1")] = "present"
			}
		}
	}
}

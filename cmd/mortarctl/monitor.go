package main

import (
	"encoding/json"
	"net/http"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/mortarmq/mortarmq/cmd/internal/logqueue"
	"github.com/mortarmq/mortarmq/cmd/mortarctl/internal/control"
)

func describe(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("mortarctl_"+name, help, labels, nil)
}

// Every controller reports these metrics.
var (
	electedDesc      = describe("elected", "1 while this controller is the elected one.")
	etcdUpDesc       = describe("etcd_up", "1 while this controller holds a lease in etcd, elected or on standby.")
	etcdFailuresDesc = describe("etcd_failures_total", "Times that this controller could not join the election or had to leave it.")
	logDroppedDesc   = describe("log_dropped_records_total",
		"Log records lost because standard error was blocked or failed.")
)

// Only the elected controller reports these.
var (
	pendingDesc       = describe("placements_pending", "Topics with an unfinished request to create, extend or delete them.")
	oldestPendingDesc = describe("placement_oldest_seconds", "How long the oldest pending placement has waited since this controller was elected; 0 if there is none.")
	failedDesc        = describe("placements_failed", "Topics whose latest request to create or extend them was rolled back.")
	groupUpDesc       = describe("replica_group_up", "1 while the controller reaches the group's leader.", "replica_group")
	groupRefusingDesc = describe("replica_group_refusing", "1 while the group is up but refuses a route.", "replica_group")
	kafkaProblemsDesc = describe("kafka_problems",
		"Problems that mortarctl status lists for a Kafka cluster of several replica groups.")
	groupFailuresDesc = describe("replica_group_failures_total", "Failed attempts to check or update the group.", "replica_group")
)

// monitor holds what /healthz and /metrics report. A scrape never waits for etcd or a broker.
type monitor struct {
	now      func() time.Time
	logStats func() logqueue.Stats

	mu            sync.Mutex
	state         string
	etcdFailures  int
	registry      *control.Registry    // nil unless elected
	pendingSince  map[string]time.Time // by topic
	groupFailures map[string]int
}

func newMonitor(logStats func() logqueue.Stats) *monitor {
	return &monitor{now: time.Now, logStats: logStats, state: stateNoEtcd, groupFailures: map[string]int{}}
}

func (m *monitor) currentState() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state
}

func (m *monitor) setState(state string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.state = state
}

// campaignFailed drops the registry, which another controller may change from now on.
func (m *monitor) campaignFailed() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.state, m.registry, m.pendingSince = stateNoEtcd, nil, nil
	m.etcdFailures++
}

// RegistryChanged implements control.Observer.
func (m *monitor) RegistryChanged(r *control.Registry) {
	m.mu.Lock()
	defer m.mu.Unlock()
	pending := map[string]time.Time{}
	for name, t := range r.Topics {
		if !t.InProgress() {
			continue
		}
		since, ok := m.pendingSince[name]
		if !ok {
			since = m.now()
		}
		pending[name] = since
	}
	for name := range m.groupFailures {
		if _, ok := r.Groups[name]; !ok {
			delete(m.groupFailures, name)
		}
	}
	m.registry, m.pendingSince = r, pending
}

// GroupFailed implements control.Observer.
func (m *monitor) GroupFailed(name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.groupFailures[name]++
}

// Describe implements prometheus.Collector. It sends nothing, because the set of metrics depends on the election.
func (m *monitor) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (m *monitor) Collect(ch chan<- prometheus.Metric) {
	gauge := func(desc *prometheus.Desc, value float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value, labels...)
	}
	counter := func(desc *prometheus.Desc, value int, labels ...string) {
		ch <- prometheus.MustNewConstMetric(desc, prometheus.CounterValue, float64(value), labels...)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	gauge(electedDesc, oneIf(m.state == stateElected))
	gauge(etcdUpDesc, oneIf(m.state != stateNoEtcd))
	counter(etcdFailuresDesc, m.etcdFailures)
	counter(logDroppedDesc, int(m.logStats().Dropped))
	if m.registry == nil {
		return
	}
	var oldest time.Duration
	for _, since := range m.pendingSince {
		oldest = max(oldest, m.now().Sub(since))
	}
	var failed float64
	for _, t := range m.registry.Topics {
		failed += oneIf(t.Failure != "")
	}
	gauge(pendingDesc, float64(len(m.pendingSince)))
	gauge(oldestPendingDesc, oldest.Seconds())
	gauge(failedDesc, failed)
	gauge(kafkaProblemsDesc, float64(len(m.registry.KafkaProblems())))
	for name, g := range m.registry.Groups {
		gauge(groupUpDesc, oneIf(g.Health == control.Up), name)
		gauge(groupRefusingDesc, oneIf(g.Health == control.Up && len(g.Problems) > 0), name)
		counter(groupFailuresDesc, m.groupFailures[name], name)
	}
}

func oneIf(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// handler serves /healthz and /metrics.
func (m *monitor) handler() http.Handler {
	registry := prometheus.NewRegistry()
	registry.MustRegister(m, collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", m.serveHealth)
	mux.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{MaxRequestsInFlight: 4}))
	return mux
}

func (m *monitor) serveHealth(w http.ResponseWriter, _ *http.Request) {
	state := m.currentState()
	w.Header().Set("Content-Type", "application/json")
	if state == stateNoEtcd {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	_ = json.NewEncoder(w).Encode(map[string]any{"state": state}) // fails only if the client is gone
}

package admin

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
)

// Limits; docs/reference/limits.md lists them.
const (
	maxScrapes        = 4
	maxScrapePatterns = 100
)

// selection is what a scrape asks for. The zero value asks for every series.
type selection struct {
	// topics, if there are any, are those that get series of their own.
	topics access.Patterns
	// totals asks for sums in place of the series of all other topics.
	totals bool
}

// parseSelection ignores unknown parameters, as releases without any have done.
func parseSelection(rawQuery string) (s selection, err error) {
	query, err := url.ParseQuery(rawQuery)
	if err != nil {
		return s, fmt.Errorf("the query is malformed: %w", err)
	}
	s.totals = query.Has("scope")
	if s.totals && !slices.Equal(query["scope"], []string{"totals"}) {
		return s, errors.New("unknown scope: use scope=totals, or omit it for the series of every topic")
	}
	s.topics = slices.Compact(slices.Sorted(slices.Values(query["topic"])))
	if len(s.topics) > maxScrapePatterns {
		return s, fmt.Errorf("there are %d topic parameters, and the limit is %d: use patterns such as orders.*",
			len(s.topics), maxScrapePatterns)
	}
	for _, pattern := range s.topics {
		if protocol.ValidateLookup([]byte(strings.ReplaceAll(pattern, "*", "x"))) != nil {
			return s, fmt.Errorf("topic is %.64q: use a topic's name, in which * stands for any text", pattern)
		}
	}
	return s, nil
}

// scraper serves /metrics.
type scraper struct {
	source Source
	log    *slog.Logger
	// common are the collectors that do not depend on the selection.
	common  []prometheus.Collector
	running chan struct{}
	totals  recentTotals
}

func newScraper(opts *Options) *scraper {
	s := &scraper{source: opts.Source, log: opts.Logger, running: make(chan struct{}, maxScrapes)}
	s.common = []prometheus.Collector{
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
	}
	if opts.Diagnostics != nil {
		s.common = append(s.common, diagnosticsCollector{opts.Diagnostics})
	}
	return s
}

func (s *scraper) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	wanted, err := parseSelection(r.URL.RawQuery)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	select {
	case s.running <- struct{}{}:
		defer func() { <-s.running }()
	default:
		http.Error(w, fmt.Sprintf("%d scrapes are running, which is the limit: retry later", maxScrapes),
			http.StatusServiceUnavailable)
		return
	}
	c := collector{source: s.source}
	if wanted.totals {
		c.totals = s.totals.except(wanted.topics)
	} else {
		c.only = wanted.topics
	}
	registry := prometheus.NewRegistry()
	registry.MustRegister(s.common...)
	registry.MustRegister(c)
	promhttp.HandlerFor(registry, promhttp.HandlerOpts{
		ErrorLog: promLogger{s.log},
		// The runtime's metrics are wanted most when the broker does not respond.
		ErrorHandling: promhttp.ContinueOnError,
	}).ServeHTTP(w, r)
}

type promLogger struct{ log *slog.Logger }

func (l promLogger) Println(v ...any) {
	l.log.Warn("metrics collection failed", logevent.MetricsFailed.Attr(), "error", fmt.Sprint(v...))
}

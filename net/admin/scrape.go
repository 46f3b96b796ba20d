package admin

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/klauspost/compress/gzhttp"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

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
	// latency are the topics that get latency histograms.
	latency access.Patterns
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
	s.topics, err = parsePatterns(query, "topic")
	if err != nil {
		return s, err
	}
	s.latency, err = parsePatterns(query, "latency")
	return s, err
}

// parsePatterns returns the topic patterns that are given as the parameter name.
func parsePatterns(query url.Values, name string) (access.Patterns, error) {
	patterns := slices.Compact(slices.Sorted(slices.Values(query[name])))
	if len(patterns) > maxScrapePatterns {
		return nil, fmt.Errorf("there are %d %s parameters, and the limit is %d: use patterns such as orders.*",
			len(patterns), name, maxScrapePatterns)
	}
	for _, pattern := range patterns {
		if protocol.ValidateLookup([]byte(strings.ReplaceAll(pattern, "*", "x"))) != nil {
			return nil, fmt.Errorf("%s is %.64q: use a topic's name, in which * stands for any text", name, pattern)
		}
	}
	return patterns, nil
}

// scraper serves /metrics.
type scraper struct {
	source Source
	log    *slog.Logger
	// common are the collectors that do not depend on the selection.
	common      []prometheus.Collector
	running     chan struct{}
	totals      recentTotals
	diagnostics Diagnostics // may be nil
}

func newScraper(opts *Options) http.Handler {
	s := &scraper{source: opts.Source, log: opts.Logger, running: make(chan struct{}, maxScrapes)}
	s.common = []prometheus.Collector{
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
	}
	if opts.Diagnostics != nil {
		s.common = append(s.common, diagnosticsCollector{opts.Diagnostics})
		s.diagnostics = opts.Diagnostics
	}
	compressing, _ := gzhttp.NewWrapper(gzhttp.EnableZstd(false)) // fails only for invalid options
	return compressing(s)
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
	c := collector{source: s.source, table: newSeriesTable()}
	if wanted.totals {
		c.totals = s.totals.except(wanted.topics)
	} else {
		c.only = wanted.topics
	}
	registry := prometheus.NewRegistry()
	registry.MustRegister(s.common...)
	registry.MustRegister(c)
	if source, ok := s.source.(RegistrySource); ok && s.diagnostics != nil && len(wanted.latency) > 0 {
		registry.MustRegister(topicLatencyCollector{source, &s.diagnostics.Latency().Topics, wanted.latency})
	}
	// The runtime's metrics are wanted most when the broker does not respond, so an error does not end the scrape.
	gathered, err := registry.Gather()
	err = errors.Join(err, writeExposition(w, r, gathered, c.table))
	if err != nil {
		s.log.Warn("metrics collection failed", logevent.MetricsFailed.Attr(), "error", err)
	}
}

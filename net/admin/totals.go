package admin

import (
	"maps"
	"slices"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/stat"
)

// maxTotals bounds the selections whose totals are remembered.
const maxTotals = 8

// totalRule says how the series of a metric with a topic or group label become one series without those labels.
type totalRule struct {
	desc *prometheus.Desc
	kind prometheus.ValueType
	// topic, group and kept are positions among the metric's labels, or -1. The total has the label at kept.
	topic, group, kept int
	// combine adds a gauge's value to its total. It is nil if a total would mean nothing.
	combine func(total, value float64) float64
}

// newTotalRule returns nil for a metric of the whole node.
func newTotalRule(kind prometheus.ValueType, name, help string, labels []string) *totalRule {
	r := &totalRule{topic: slices.Index(labels, "topic"), group: slices.Index(labels, "group"), kept: -1}
	if r.topic < 0 && r.group < 0 {
		return nil
	}
	var kept []string
	for i, label := range labels {
		if label != "topic" && label != "group" && label != "partition" {
			r.kept, kept = i, append(kept, label)
		}
	}
	if len(kept) > 1 {
		panic("the total of " + name + " would have more than one label")
	}
	r.desc, r.kind = prometheus.NewDesc(name, help, kept, nil), kind
	r.combine = func(total, value float64) float64 { return total + value }
	return r
}

// largest makes a gauge's total its largest value instead of the sum.
func (m metric) largest() metric {
	m.total.combine = func(total, value float64) float64 { return max(total, value) }
	return m
}

// withoutTotal leaves a gauge out of the totals.
func (m metric) withoutTotal() metric {
	m.total.combine = nil
	return m
}

func labelAt(labels []string, i int) string {
	if i < 0 {
		return ""
	}
	return labels[i]
}

// totalSeries is a series of the totals.
type totalSeries struct {
	kept  string
	value float64
	// unknown is set for a gauge that lacks a part.
	unknown bool
}

// totalTable holds the series of each metric. A kept label has few values, so a search is cheaper than hashing it.
type totalTable map[*totalRule][]*totalSeries

// series finds or adds a series.
func (t totalTable) series(r *totalRule, labels []string) *totalSeries {
	kept := labelAt(labels, r.kept)
	for _, s := range t[r] {
		if s.kept == kept {
			return s
		}
	}
	s := &totalSeries{kept: kept}
	t[r] = append(t[r], s)
	return s
}

func (t totalTable) send(ch chan<- prometheus.Metric) {
	for r, list := range t {
		for _, s := range list {
			if s.unknown {
				continue
			}
			var labels []string
			if r.kept >= 0 {
				labels = []string{s.kept}
			}
			ch <- prometheus.MustNewConstMetric(r.desc, r.kind, s.value, labels...)
		}
	}
}

// partKey names one of the series that a total replaces.
type partKey struct {
	total        *totalSeries
	topic, group string
}

// part is the last value of such a series, and the scrape that saw it.
type part struct {
	value  float64
	scrape uint64
}

// totals sums the series of all topics but some.
//
// The plain sum of counters falls when a topic is deleted or a group is reset. Prometheus would take that for a restart
// and count the whole remainder as an increase. A counter's total therefore adds up the increases of its parts.
type totals struct {
	except access.Patterns

	// mu is held from before a snapshot is taken until it is summed, because an older one would look like a reset.
	mu       sync.Mutex
	counters totalTable
	parts    map[partKey]*part // each counter whose last value was not 0
	scrapes  uint64
}

// summation is one scrape's pass over the series.
type summation struct {
	*totals
	// ownGroups are the Kafka groups that read an excepted topic.
	ownGroups map[string]bool
	// The series of a topic follow each other, so one match serves them all.
	lastTopic    string
	lastExcepted bool

	gauges totalTable
}

// begin requires mu.
func (t *totals) begin(kafka []stat.KafkaGroup) *summation {
	t.scrapes++
	s := &summation{totals: t, ownGroups: map[string]bool{}, gauges: totalTable{}}
	for _, g := range kafka {
		if slices.ContainsFunc(g.Topics, func(read stat.KafkaTopic) bool { return t.except.Match(read.Topic) }) {
			s.ownGroups[g.Group] = true
		}
	}
	return s
}

// add reports whether the series belongs to the totals. If not, the caller emits it as it is.
func (s *summation) add(m metric, value float64, labels []string) bool {
	r := m.total
	if r == nil {
		return false
	}
	topic, group := labelAt(labels, r.topic), labelAt(labels, r.group)
	if s.isExcepted(topic, group) {
		return false
	}
	if m.kind == prometheus.CounterValue {
		total := s.counters.series(r, labels)
		total.value += s.increase(partKey{total, topic, group}, value)
	} else if r.combine != nil {
		total := s.gauges.series(r, labels)
		total.value = r.combine(total.value, value)
	}
	return true
}

func (s *summation) isExcepted(topic, group string) bool {
	if len(s.except) == 0 {
		return false
	}
	if topic == "" {
		return s.ownGroups[group]
	}
	if topic != s.lastTopic {
		s.lastTopic, s.lastExcepted = topic, s.except.Match(topic)
	}
	return s.lastExcepted
}

// increase returns how much a counter has grown since the last scrape, by Prometheus's rule for resets.
func (s *summation) increase(key partKey, value float64) float64 {
	if value == 0 {
		return 0
	}
	p := s.parts[key]
	if p == nil {
		p = new(part)
		s.parts[key] = p
	}
	if p.scrape == s.scrapes { // a topic that is being deleted may share its name with a successor
		return 0
	}
	last := p.value
	*p = part{value, s.scrapes}
	if value >= last {
		return value - last
	}
	return value
}

// end sends the totals.
func (s *summation) end(ch chan<- prometheus.Metric) {
	maps.DeleteFunc(s.parts, func(_ partKey, p *part) bool { return p.scrape != s.scrapes })
	s.counters.send(ch)
	s.gauges.send(ch)
}

// recentTotals keeps the totals of the selections that were scraped last.
type recentTotals struct {
	mu   sync.Mutex
	list []*totals // the most recent first
}

// except returns the totals of all topics but those that match the sorted patterns.
func (r *recentTotals) except(topics access.Patterns) *totals {
	r.mu.Lock()
	defer r.mu.Unlock()
	t := &totals{except: topics, counters: totalTable{}, parts: map[partKey]*part{}}
	if i := slices.IndexFunc(r.list, func(t *totals) bool { return slices.Equal(t.except, topics) }); i >= 0 {
		t = r.list[i]
		r.list = slices.Delete(r.list, i, i+1)
	}
	r.list = slices.Insert(r.list[:min(len(r.list), maxTotals-1)], 0, t)
	return t
}

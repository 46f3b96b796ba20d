package admin

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/stat"
)

// maxLatencyTopics bounds the topics whose histograms are in one scrape. Each has 160 series.
const maxLatencyTopics = 500

var (
	topicPublishLatency = histogram("topic_publish_latency_seconds",
		"Publish latency of a topic, in fine buckets. The scrape must name the topic in the parameter latency.",
		"topic")
	topicDeliveryLatency = histogram("topic_delivery_latency_seconds",
		"Delivery latency of a topic, in fine buckets. The scrape must name the topic in the parameter latency.",
		"topic")
	omittedLatencyTopics = gauge("latency_topics_omitted",
		"Topics that match the scrape's parameter latency, but are beyond its limit of 500.")
)

// A RegistrySource is a Source that can name its topics without waiting for the broker's loops.
type RegistrySource interface {
	// Registry returns nil while the broker has no open data.
	Registry() *port.Registry
}

// topicLatencyCollector emits the histograms of the topics that match patterns and have had a publish or a delivery.
type topicLatencyCollector struct {
	source   RegistrySource
	topics   *stat.TopicLatency
	patterns access.Patterns
}

// Describe implements prometheus.Collector.
func (topicLatencyCollector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (c topicLatencyCollector) Collect(ch chan<- prometheus.Metric) {
	registry := c.source.Registry()
	if registry == nil {
		return
	}
	e, matches := newEmitter(ch), 0
	for _, t := range registry.Topics() {
		publish, delivery := c.topics.Publish.Find(t.ID), c.topics.Delivery.Find(t.ID)
		if (publish == nil && delivery == nil) || !c.patterns.Match(t.Name) {
			continue
		}
		matches++
		if matches <= maxLatencyTopics {
			e.fineHistogram(topicPublishLatency, publish.Load(), t.Name)
			e.fineHistogram(topicDeliveryLatency, delivery.Load(), t.Name)
		}
	}
	e.emit(omittedLatencyTopics, float64(max(matches-maxLatencyTopics, 0)))
}

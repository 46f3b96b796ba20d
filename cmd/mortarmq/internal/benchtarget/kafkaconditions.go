package benchtarget

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
)

// confirmed is what a broker has said about a new topic and about itself. A broker may accept a config and ignore it,
// so nothing here comes from the request.
type confirmed struct {
	// partitions and replicas are 0 if unknown.
	partitions, replicas int
	configs              map[string]string
	// idempotent is nil if it is unknown whether the broker has idempotent producers.
	idempotent *bool
}

// confirm asks for what the response to CreateTopics lacks. That has no configs before Kafka 2.4, or if the broker
// hides them from the login. What cannot be learned stays unknown.
func confirm(ctx context.Context, admin *kgo.Client, created *kmsg.CreateTopicsResponseTopic) confirmed {
	c := confirmed{
		partitions: max(int(created.NumPartitions), 0), replicas: max(int(created.ReplicationFactor), 0),
		configs: map[string]string{},
	}
	for _, config := range created.Configs {
		c.addConfig(config.Name, config.Value)
	}
	if versions, err := kmsg.NewPtrApiVersionsRequest().RequestWith(ctx, admin); err == nil && len(versions.ApiKeys) > 0 {
		c.idempotent = new(slices.ContainsFunc(versions.ApiKeys, func(k kmsg.ApiVersionsResponseApiKey) bool {
			return kmsg.Key(k.ApiKey) == kmsg.InitProducerID
		}))
	}
	if len(c.configs) == 0 {
		c.describeConfigs(ctx, admin, created.Topic)
	}
	return c
}

func (c *confirmed) addConfig(name string, value *string) {
	if value != nil {
		c.configs[name] = *value
	}
}

func (c *confirmed) describeConfigs(ctx context.Context, admin *kgo.Client, topic string) {
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic}}
	resp, err := req.RequestWith(ctx, admin)
	if err != nil {
		return
	}
	for _, resource := range resp.Resources {
		for _, config := range resource.Configs {
			c.addConfig(config.Name, config.Value)
		}
	}
}

// describe returns the settings that must agree for two runs to be comparable.
func (c *confirmed) describe(addrs string, requested Topic) []string {
	settings := []string{
		describeCount(c.partitions, requested.Partitions, "partition"),
		describeCount(c.replicas, requested.Replicas, "replica"),
	}
	names := slices.Collect(maps.Keys(requested.Configs))
	names = append(names, "min.insync.replicas")
	if codec, ok := c.configs["compression.type"]; ok && codec != "producer" {
		names = append(names, "compression.type")
	}
	if limit, ok := batchLimitIn(c.configs); ok && limit.bytes < kafkaBatchBytes {
		names = append(names, limit.config)
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		settings = append(settings, c.describeConfig(name, requested.Configs))
	}
	return []string{
		fmt.Sprintf("topic at %s: %s", addrs, strings.Join(settings, ", ")),
		fmt.Sprintf("producer: acks=all, %s, no linger, no compression", c.describeIdempotence()),
		"flush before each OK: " + c.describeFlushing(requested.Configs),
	}
}

// describeCount describes a number of partitions or replicas. Either number is 0 if there is none.
func describeCount(actual, requested int, noun string) string {
	switch {
	case actual == 0 && requested == 0:
		return noun + "s unknown"
	case actual == 0:
		return fmt.Sprintf("%ss unknown (requested %d)", noun, requested)
	case requested == 0 || requested == actual:
		return cli.Count(actual, noun)
	}
	return fmt.Sprintf("%s instead of the requested %d", cli.Count(actual, noun), requested)
}

func (c *confirmed) describeConfig(name string, requested map[string]string) string {
	actual, isKnown := c.configs[name]
	wanted, isRequested := requested[name]
	switch {
	case !isKnown && isRequested:
		return fmt.Sprintf("%s unknown (requested %s)", name, wanted)
	case !isKnown:
		return name + " unknown"
	case isRequested && wanted != actual:
		return fmt.Sprintf("%s=%s instead of the requested %s", name, actual, wanted)
	}
	return name + "=" + actual
}

func (c *confirmed) describeIdempotence() string {
	switch {
	case c.idempotent == nil:
		return "idempotence unknown"
	case *c.idempotent:
		return "idempotent"
	}
	return "not idempotent (the broker lacks that)"
}

// describeFlushing says what a topic's configs reveal. The protocol does not say which product a broker is.
// write.caching is Redpanda's, which accepts flush.messages without acting on it.
func (c *confirmed) describeFlushing(requested map[string]string) string {
	caching, messages := c.configs["write.caching"], c.configs["flush.messages"]
	switch askedToFlush := requested["flush.messages"] == "1"; {
	case caching == "true":
		return "no (write.caching=true); to match MortarMQ, add --kafka-config write.caching=false"
	case caching == "false" || caching == "disabled":
		return "yes (write.caching=" + caching + ")"
	case messages == "1":
		return "yes (flush.messages=1)"
	case messages != "" && askedToFlush:
		return "no (the broker has kept flush.messages=" + messages + ")"
	case messages != "":
		return "no, if this is Apache Kafka; to match MortarMQ, add --kafka-config flush.messages=1"
	case askedToFlush:
		return "unknown (the broker did not confirm flush.messages=1)"
	}
	return "unknown (not reported by this broker); MortarMQ always flushes"
}

// batchLimit is a config that bounds the size of a batch.
type batchLimit struct {
	config string
	bytes  int
}

// batchLimitIn returns the lowest such config.
func batchLimitIn(configs map[string]string) (lowest batchLimit, found bool) {
	for _, name := range []string{"max.message.bytes", "segment.bytes"} {
		if n, err := strconv.Atoi(configs[name]); err == nil && n >= 0 && (!found || n < lowest.bytes) {
			lowest, found = batchLimit{name, n}, true
		}
	}
	return lowest, found
}

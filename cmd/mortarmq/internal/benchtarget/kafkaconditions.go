package benchtarget

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
)

// kafkaConditions describes the settings that must agree for two runs to be comparable. A broker before Kafka 2.4, or
// one that hides configs from the login, returns neither the replication factor nor the configs of a new topic.
func kafkaConditions(addrs string, requested Topic, created *kmsg.CreateTopicsResponseTopic) []string {
	configs := map[string]string{}
	maps.Copy(configs, requested.Configs)
	for _, c := range created.Configs {
		if c.Value != nil {
			configs[c.Name] = *c.Value
		}
	}
	settings := []string{cli.Count(requested.Partitions, "partition")}
	if replicas := int(created.ReplicationFactor); replicas > 0 {
		text := cli.Count(replicas, "replica")
		if requested.Replicas > 0 && requested.Replicas != replicas {
			text += fmt.Sprintf(" instead of the requested %d", requested.Replicas)
		}
		settings = append(settings, text)
	}
	for _, name := range slices.Sorted(maps.Keys(configs)) {
		_, given := requested.Configs[name]
		recompresses := name == "compression.type" && configs[name] != "producer"
		if given || recompresses || name == "min.insync.replicas" {
			settings = append(settings, name+"="+configs[name])
		}
	}
	return []string{
		fmt.Sprintf("topic at %s: %s", addrs, strings.Join(settings, ", ")),
		"producer: acks=all, idempotent, no linger, no compression",
		"flush before each OK: " + describeFlushing(configs),
	}
}

// describeFlushing says what a topic's configs reveal. The protocol does not say which product a broker is.
func describeFlushing(configs map[string]string) string {
	switch configs["flush.messages"] {
	case "1":
		return "yes (flush.messages=1)"
	case "":
		return "not reported by this broker; MortarMQ always flushes"
	default:
		return "no, if this is Apache Kafka; to match MortarMQ, add --kafka-config flush.messages=1"
	}
}

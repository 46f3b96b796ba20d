package kafka

import (
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/protocol"
)

// newTopicKeyHash returns the key hash of a topic that a Kafka client creates or imports. It is that of Kafka's Java
// client, once the feature level can store it.
func newTopicKeyHash(registry *port.Registry) protocol.KeyHash {
	if feature.Level(registry.FeatureLevel()) < feature.KeyHash.Level {
		return protocol.KeyHashFNV1a
	}
	return protocol.KeyHashMurmur2
}

package api

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/port"
)

// KafkaClusterID returns the cluster id that Kafka clients see. Unlike the native cluster id, it stays the same when
// the cluster is moved by restoring a final backup. A secondary returns its home's id, or zero until it has heard from
// the home.
func KafkaClusterID(v *engine.View) [16]byte {
	if s := KafkaClusterMembership(v); s.IsSecondary() {
		return s.Directory.ClusterID
	}
	if v.Registry != nil {
		return cmp.Or(v.Registry.Origin(), v.ClusterID)
	}
	return v.ClusterID
}

// DeriveTopicID computes the Kafka id of a topic. The parameter origin is the cluster id that Kafka clients see. A
// later topic with the same name or native id gets a different Kafka id. While origin is zero the result is zero, which
// Kafka takes as no id.
func DeriveTopicID(origin [16]byte, t *port.Topic) (id [16]byte) {
	if origin != id {
		be := binary.BigEndian
		sum := sha256.Sum256(be.AppendUint64(be.AppendUint16(origin[:], t.ID), t.Incarnation))
		copy(id[:], sum[:])
	}
	return id
}

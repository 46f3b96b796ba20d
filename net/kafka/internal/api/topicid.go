package api

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
)

// Origin returns the cluster id that Kafka clients see. Unlike the native one, it survives a move by a final backup.
// A secondary has its home's, or zero until it has heard from that.
func Origin(v *engine.View) [16]byte {
	if s := Membership(v); s.IsSecondary() {
		return s.Directory.ClusterID
	}
	if v.Registry != nil {
		return cmp.Or(v.Registry.Origin(), v.ClusterID)
	}
	return v.ClusterID
}

// TopicID returns Kafka's id of a topic, which differs from that of any later topic with the same name or native id. It
// is zero, which means none, until the cluster has an id.
func TopicID(origin [16]byte, t *coord.Topic) (id [16]byte) {
	if origin != id {
		be := binary.BigEndian
		sum := sha256.Sum256(be.AppendUint64(be.AppendUint16(origin[:], t.ID), t.Incarnation))
		copy(id[:], sum[:])
	}
	return id
}

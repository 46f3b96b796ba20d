package stat

import "github.com/mortarmq/mortarmq/protocol"

// Report is one replica group's result for a STATS request. Its partition numbers are local.
type Report struct {
	Topics []Topic `json:"topics"`
	Groups []Group `json:"groups"`
	// FirstPartitions maps the topic id of each share to its first global partition. It is reported for a dead-letter topic, whose
	// envelopes have local numbers.
	FirstPartitions map[uint16]int `json:"first_partitions,omitempty"`

	// The rest is reported on request.
	Routes []Route `json:"routes,omitempty"`
	// ReplicaGroups are the groups that hold a share of any active topic, sorted by name.
	ReplicaGroups []protocol.Share `json:"replica_groups,omitempty"`
	// LetterSources is reported for a dead-letter topic.
	LetterSources *LetterSources `json:"letter_sources,omitempty"`
}

// Route is the placement of a spread topic.
type Route struct {
	Topic  string  `json:"topic"`
	State  string  `json:"state"`
	Shares []Share `json:"shares"`
	// Stored names the share that the reporting replica group stores, if any. In a restored copy, the cluster id does not tell.
	Stored string `json:"stored,omitempty"`
}

// Share is the range of a topic's global partitions that one replica group holds.
type Share struct {
	ReplicaGroup   string `json:"replica_group"`
	FirstPartition int    `json:"first_partition"`
	Partitions     int    `json:"partitions"`
}

// Definition describes a share's copy of its spread topic's settings and consumer groups.
type Definition struct {
	// Role is "authority", "follower" or "independent".
	Role    string `json:"role"`
	Version uint64 `json:"version"`
	// Digest is equal on shares that agree.
	Digest string `json:"digest"`
	// RetentionWaitMs is set once retention has waited too long for the copy to be confirmed.
	RetentionWaitMs int64 `json:"retention_wait_ms,omitempty"`
}

// Lagging names a replica group whose share does not have, or cannot confirm, the definition of its spread topic.
type Lagging struct {
	ReplicaGroup string `json:"replica_group"`
	Reason       string `json:"reason"`
}

// Unreachable names a replica group that is missing from a result.
type Unreachable struct {
	ReplicaGroup string `json:"replica_group"`
	Error        string `json:"error"`
}

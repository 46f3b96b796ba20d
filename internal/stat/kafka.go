package stat

const (
	// KafkaStateUnknown is the state of every group on a follower.
	KafkaStateUnknown = "unknown"
	// KafkaStatePrefix marks the state of a Kafka group in a list that also has native groups.
	KafkaStatePrefix = "kafka:"
)

// KafkaGroup is a Kafka group. A follower knows only its offsets.
type KafkaGroup struct {
	Group string `json:"group"`
	// State is "empty", "rebalancing", "stable" or "unknown".
	State        string `json:"state"`
	ProtocolType string `json:"protocol_type"`
	// Protocol is the assignor.
	Protocol string `json:"protocol"`
	// Generation counts the rebalances since the current leader first saw the group.
	Generation int32         `json:"generation"`
	Members    []KafkaMember `json:"members"`
	Topics     []KafkaTopic  `json:"topics"`
}

// KafkaMember is a member of a KafkaGroup. InstanceID is set for a static one.
type KafkaMember struct {
	ID         string `json:"id"`
	InstanceID string `json:"instance_id,omitempty"`
	ClientID   string `json:"client_id"`
	Host       string `json:"host"`
	User       string `json:"user,omitempty" doc:"The user that joined; empty after a failover until it joins again"`
}

// KafkaTopic is a topic in which a KafkaGroup has offsets or assignments.
type KafkaTopic struct {
	Topic      string           `json:"topic"`
	Partitions []KafkaPartition `json:"partitions"`
}

// KafkaPartition is a group's position in one partition, in Kafka offsets.
type KafkaPartition struct {
	Partition int `json:"partition"`
	// Committed is the next offset to read, or -1 if none was committed. End is the offset of the next
	// message to be published.
	Committed int64 `json:"committed"`
	End       int64 `json:"end"`
	// Lag counts the retained messages from Committed on. It is 0 without a commit, because the client then chooses
	// where to start.
	Lag uint64 `json:"lag"`
	// Member is the id of the member that the partition is assigned to, if any.
	Member string `json:"member"`
}

// Lag returns the sum and the maximum of the partitions' lags.
func (t *KafkaTopic) Lag() (total, largest uint64) {
	for _, p := range t.Partitions {
		total, largest = total+p.Lag, max(largest, p.Lag)
	}
	return total, largest
}

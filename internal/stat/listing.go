package stat

// MaxListed is the most entries in a Listing. Even with the longest names, that many fit in a frame.
const MaxListed = 4000

// Listing is the result of a STATS request that lists topics or consumer groups.
type Listing struct {
	Topics []TopicSummary `json:"topics,omitempty"`
	Groups []GroupSummary `json:"groups,omitempty"`
	// KafkaGroups has only the topic that was asked for.
	KafkaGroups []KafkaGroup `json:"kafka_groups,omitempty"`
	// More says that another page follows.
	More bool `json:"more,omitempty"`
	// Spread says that other replica groups may hold parts of the topics in the request.
	Spread bool `json:"spread,omitempty"`
}

// TopicSummary is a Topic without its settings and partitions.
type TopicSummary struct {
	Name       string `json:"name"`
	Partitions uint16 `json:"partitions"`
	Messages   uint64 `json:"messages"`
	DiskBytes  uint64 `json:"disk_bytes"`
}

// Summary returns the topic's entry in a Listing.
func (t *Topic) Summary() TopicSummary {
	return TopicSummary{Name: t.Name, Partitions: t.Partitions, Messages: t.Messages, DiskBytes: t.DiskBytes}
}

// GroupSummary is a Group without its settings, members and partitions.
type GroupSummary struct {
	Topic    string `json:"topic"`
	Group    string `json:"group"`
	Members  int    `json:"members"`
	Paused   bool   `json:"paused,omitempty"`
	Lag      uint64 `json:"lag"` // of all partitions together
	InFlight uint64 `json:"in_flight"`
	Waiting  uint64 `json:"waiting"`
	Delayed  uint64 `json:"delayed"`
}

// Summary adds up the group's members and partitions.
func (g *Group) Summary() GroupSummary {
	s := GroupSummary{
		Topic: g.Topic, Group: g.Group, Members: g.MemberCount(), Paused: g.Settings != nil && g.Settings.Paused,
		InFlight: g.InFlight, Waiting: g.Waiting, Delayed: g.Delayed,
	}
	for _, p := range g.Partitions {
		s.Lag += p.Lag
	}
	if g.Partitions == nil {
		s.Lag = g.TotalLag
	}
	return s
}

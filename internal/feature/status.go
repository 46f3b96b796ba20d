package feature

// Status is the body of the admin port's /features route.
type Status struct {
	// Level is the finalized level and Supported the highest one that the responding binary knows.
	Level     Level          `json:"feature_level"`
	Supported Level          `json:"supported_level"`
	Features  []Availability `json:"features"`
	Nodes     []NodeStatus   `json:"nodes"`
}

// Availability says whether one feature can be used.
type Availability struct {
	Name  string `json:"name"`
	Level Level  `json:"level"`
	// State is "enabled" or "disabled".
	State   string `json:"state"`
	Summary string `json:"summary"`
}

// NodeStatus is what one node last reported. Both levels are 0 if it has not been heard from; only the leader hears from every node.
type NodeStatus struct {
	NodeID    int    `json:"node_id"`
	Persisted uint16 `json:"persisted_level"`
	Supported uint16 `json:"supported_level"`
	Reachable bool   `json:"reachable"`
}

// Status describes a broker whose finalized level is l.
func (l Level) Status(nodes []NodeStatus) Status {
	s := Status{Level: l, Supported: Newest, Nodes: nodes}
	for _, f := range All() {
		state := "disabled"
		if l >= f.Level {
			state = "enabled"
		}
		s.Features = append(s.Features, Availability{Name: f.Name, Level: f.Level, State: state, Summary: f.Summary})
	}
	return s
}

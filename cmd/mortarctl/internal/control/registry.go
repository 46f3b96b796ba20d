package control

import (
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/protocol"
)

// Limits of the registry.
const (
	// MaxGroups is the most replica groups, so that one topic can span them all.
	MaxGroups = protocol.MaxShares
	// MaxTopics is the most spread topics. Every group stores every route, and takes no more.
	MaxTopics = 4096
	// MaxSettingsLen is the longest JSON of a topic's settings, in bytes.
	MaxSettingsLen = 4096
	// DefaultSharePartitions is how many partitions a share gets unless the request says otherwise.
	DefaultSharePartitions = 4
)

// ClusterID identifies the data of a replica group. Its text form is hexadecimal.
type ClusterID [16]byte

func (id ClusterID) String() string { return hex.EncodeToString(id[:]) }

// MarshalText implements encoding.TextMarshaler.
func (id ClusterID) MarshalText() ([]byte, error) { return []byte(id.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (id *ClusterID) UnmarshalText(text []byte) error {
	if len(text) != hex.EncodedLen(len(id)) {
		return errors.New("a cluster id has 32 hexadecimal digits")
	}
	_, err := hex.Decode(id[:], text)
	return err
}

// Group is a registered replica group.
type Group struct {
	Name      string    `json:"name"`
	ClusterID ClusterID `json:"cluster_id"`
	Addrs     []string  `json:"addrs"`
	// Leaving asks the controller to take all routes off the group and then drop this record.
	Leaving bool `json:"leaving,omitempty"`

	// Health, Problems and Lagging are the controller's latest observation. Lagging describes the shares that do not
	// have their topic's definition.
	Health   Health   `json:"health,omitempty"`
	Problems []string `json:"problems,omitempty"`
	Lagging  []string `json:"lagging,omitempty"`
	// Kafka is zero unless the group is a member of the Kafka cluster, and up.
	Kafka KafkaHealth `json:"kafka,omitzero"`
}

// Health says whether the controller reaches a group's leader. It is empty until the controller has tried.
type Health string

// The values of Health.
const (
	Up   Health = "up"
	Down Health = "down"
)

func (g *Group) share(partitions int) protocol.Share {
	return protocol.Share{Group: g.Name, ClusterID: g.ClusterID, Addrs: g.Addrs, Partitions: uint16(partitions)}
}

// Validate checks the record on its own.
func (g *Group) Validate() error {
	share := g.share(1)
	return share.Validate()
}

// Placement is the request for a topic's first shares.
type Placement struct {
	// Partitions is the total over all shares. 0 means DefaultSharePartitions for each.
	Partitions int `json:"partitions,omitempty"`
	// Groups names the groups. If it is empty, the controller picks the Spread least loaded ones that are up, or all that are up.
	Groups []string `json:"groups,omitempty"`
	Spread int      `json:"spread,omitempty"`
}

// Topic is a spread topic: what operators asked for, and how far the controller has come.
type Topic struct {
	Name      string          `json:"name"`
	Placement Placement       `json:"placement,omitzero"`
	Settings  json.RawMessage `json:"settings,omitempty"` // for shares that are yet to be created
	// Extend holds the shares to add, as partitions by group.
	Extend map[string]int `json:"extend,omitempty"`
	// Delete asks for deletion. Force frees the name without waiting for groups that are down.
	Delete bool `json:"delete,omitempty"`
	Force  bool `json:"force,omitempty"`

	// Route is nil until the topic is placed, and after a rollback.
	Route *Route `json:"route,omitempty"`
	// Growing names the group of a new or restored share until it has the route and the consumer groups. Other groups wait, so that clients never learn
	// of a missing share.
	Growing string `json:"growing,omitempty"`
	// Announced reports that every group that is up has been offered the active route.
	Announced bool `json:"announced,omitempty"`
	// ExtendedTo is the cluster that was last given a new share. Only that share can be withdrawn, and only while its group is Growing.
	ExtendedTo ClusterID `json:"extended_to,omitzero"`
	// SecondariesHave is a partition count that every secondary of the Kafka cluster has had in its route. The home gets no
	// route with more.
	SecondariesHave int `json:"secondaries_have,omitempty"`
	// Failure says why the latest request to create or extend the topic was rolled back.
	Failure string `json:"failure,omitempty"`
}

// State is pending, failed, or the state of the route.
func (t *Topic) State() string {
	switch {
	case t.Delete:
		return protocol.RouteDeleting.String()
	case t.Route != nil:
		return t.Route.State.String()
	case t.Failure != "":
		return "failed"
	}
	return "pending"
}

// Settled reports whether the topic is active and no request for it is in progress.
func (t *Topic) Settled() bool { return t.Announced && len(t.Extend) == 0 && !t.Delete }

// InProgress reports whether the controller has yet to finish a request for the topic.
func (t *Topic) InProgress() bool { return !t.Settled() && t.State() != "failed" }

// Shares returns the shares of the route, if there is one.
func (t *Topic) Shares() []protocol.Share {
	if t.Route == nil {
		return nil
	}
	return t.Route.Shares
}

// Share returns the share that a group holds.
func (t *Topic) Share(group string) (protocol.Share, bool) {
	for _, s := range t.Shares() {
		if s.Group == group {
			return s, true
		}
	}
	return protocol.Share{}, false
}

// Validate checks the record on its own.
func (t *Topic) Validate() error {
	p := &t.Placement
	switch {
	case t.Route != nil && t.Route.Topic != t.Name:
		return fmt.Errorf("the route is that of topic %q", t.Route.Topic)
	case p.Partitions < 0 || p.Partitions > protocol.MaxRoutePartitions:
		return fmt.Errorf("%d partitions: use 1 to %d", p.Partitions, protocol.MaxRoutePartitions)
	case p.Spread < 0 || p.Spread > MaxGroups:
		return fmt.Errorf("a spread of %d groups: use 1 to %d", p.Spread, MaxGroups)
	case p.Partitions > 0 && p.Partitions < max(p.Spread, len(p.Groups)):
		return fmt.Errorf("%d partitions are too few for %d groups: each needs at least one", p.Partitions, max(p.Spread, len(p.Groups)))
	case len(slices.Compact(slices.Sorted(slices.Values(p.Groups)))) < len(p.Groups):
		return errors.New("a replica group is named twice")
	case len(t.Settings) > MaxSettingsLen:
		return fmt.Errorf("the settings have %d bytes; the limit is %d", len(t.Settings), MaxSettingsLen)
	}
	for _, n := range t.Extend {
		if n < 1 || n > protocol.MaxRoutePartitions {
			return fmt.Errorf("%d partitions: use 1 to %d", n, protocol.MaxRoutePartitions)
		}
	}
	return protocol.ValidateTopic([]byte(t.Name))
}

// Route is a topic's route. It is stored in its wire format, which is stable.
type Route struct{ protocol.TopicRoute }

// MarshalJSON implements json.Marshaler.
func (r *Route) MarshalJSON() ([]byte, error) {
	if err := r.Validate(); err != nil {
		return nil, err
	}
	return json.Marshal(r.Append(nil))
}

// UnmarshalJSON implements json.Unmarshaler.
func (r *Route) UnmarshalJSON(text []byte) error {
	var wire []byte
	if err := json.Unmarshal(text, &wire); err != nil {
		return err
	}
	if err := r.Decode(wire); err != nil {
		return err
	}
	return r.Validate()
}

// next returns a copy of the route for the next epoch.
func (r *Route) next(state protocol.RouteState) *Route {
	next := &Route{r.Clone()}
	next.Epoch++
	next.State = state
	return next
}

// Tombstone stands for a deleted topic until every group has dropped its route. It keeps that route from being adopted.
type Tombstone struct {
	// Route is in the state deleting.
	Route *Route `json:"route"`
	// RolledBack marks a topic that was never activated, so that nobody asked for the deletion of any message.
	RolledBack bool `json:"rolled_back,omitempty"`
	// Announced reports that every group that is up has been told.
	Announced bool `json:"announced,omitempty"`
}

func (t *Tombstone) validate() error {
	if t.Route == nil || t.Route.State != protocol.RouteDeleting {
		return errors.New("it has no route in the state deleting")
	}
	return nil
}

// covers reports whether the tombstone allows deleting a route that a broker holds. A rollback never deletes an active topic, which
// it can meet if etcd was restored from a snapshot.
func (t *Tombstone) covers(held *protocol.TopicRoute) bool {
	return held.ID == t.Route.ID && (!t.RolledBack || held.State != protocol.RouteActive)
}

// Registry is the content of the store at one revision. It is immutable: changes make a new one.
type Registry struct {
	Revision   int64
	Groups     map[string]Group
	Topics     map[string]Topic
	Tombstones map[string]Tombstone // by FormatID of the route's id
	Kafka      kafkahome.Cluster
}

// FormatID returns the text form of a route's id.
func FormatID(id uint64) string { return fmt.Sprintf("%016x", id) }

// Load returns the partitions that each group holds, over all topics.
func (r *Registry) Load() map[string]int {
	load := map[string]int{}
	for _, t := range r.Topics {
		for _, s := range t.Shares() {
			load[s.Group] += int(s.Partitions)
		}
	}
	return load
}

// TopicsOn returns the sorted names of the topics that have a share on a group.
func (r *Registry) TopicsOn(group string) (names []string) {
	for name, t := range r.Topics {
		if _, ok := t.Share(group); ok {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// Unavailable returns the groups that a topic waits for, or has or is to get a share on, unless they are up.
func (r *Registry) Unavailable(t *Topic) []string {
	needed := slices.AppendSeq(r.AwaitedSecondaries(t), maps.Keys(t.Extend))
	if t.Route == nil {
		needed = append(needed, t.Placement.Groups...)
	}
	for _, s := range t.Shares() {
		needed = append(needed, s.Group)
	}
	slices.Sort(needed)
	return slices.DeleteFunc(slices.Compact(needed), func(name string) bool { return r.Groups[name].Health == Up })
}

// The keys of the records start with these.
const (
	groupsDir     = "groups/"
	topicsDir     = "topics/"
	tombstonesDir = "tombstones/"
)

// with returns the registry after writes. An unreadable record is an error, never an absent one.
func (r *Registry) with(revision int64, writes map[string][]byte) (*Registry, error) {
	next := &Registry{revision, map[string]Group{}, map[string]Topic{}, map[string]Tombstone{}, r.Kafka}
	maps.Copy(next.Groups, r.Groups)
	maps.Copy(next.Topics, r.Topics)
	maps.Copy(next.Tombstones, r.Tombstones)
	for key, value := range writes {
		var err error
		switch dir, name, _ := strings.Cut(key, "/"); dir + "/" {
		case groupsDir:
			err = setRecord(next.Groups, name, value, func(g *Group) (string, error) { return g.Name, g.Validate() })
		case topicsDir:
			err = setRecord(next.Topics, name, value, func(t *Topic) (string, error) { return t.Name, t.Validate() })
		case tombstonesDir:
			err = setRecord(next.Tombstones, name, value, func(t *Tombstone) (string, error) {
				if err := t.validate(); err != nil {
					return "", err
				}
				return FormatID(t.Route.ID), nil
			})
		}
		if key == kafkaKey {
			next.Kafka, err = decodeKafka(value)
		}
		if err != nil {
			return nil, &RecordError{key, err}
		}
	}
	return next, nil
}

// decodeKafka returns the zero value for a record that is deleted.
func decodeKafka(value []byte) (c kafkahome.Cluster, err error) {
	if value == nil {
		return c, nil
	}
	if err := json.Unmarshal(value, &c); err != nil {
		return c, err
	}
	return c, c.Validate()
}

// setRecord decodes value into records, or deletes the record if value is nil. check returns the name that the record claims.
func setRecord[T any](records map[string]T, name string, value []byte, check func(*T) (string, error)) error {
	if value == nil {
		delete(records, name)
		return nil
	}
	var record T
	if err := json.Unmarshal(value, &record); err != nil {
		return err
	}
	claimed, err := check(&record)
	if err != nil {
		return err
	}
	if claimed != name {
		return fmt.Errorf("it describes %q", claimed)
	}
	records[name] = record
	return nil
}

// RecordError reports a record that is not valid.
type RecordError struct {
	Key string
	Err error
}

func (e *RecordError) Error() string {
	return fmt.Sprintf("the registry record %q is not valid: %v; delete that key from etcd, and the controller recovers routes from the brokers", e.Key, e.Err)
}

func (e *RecordError) Unwrap() error { return e.Err }

func sortedKeys[T any](m map[string]T) []string { return slices.Sorted(maps.Keys(m)) }

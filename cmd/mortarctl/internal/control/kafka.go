package control

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/protocol"
)

// This file has the operators' requests about the Kafka cluster; see package kafkahome.

// kafkaKey is the key of Registry.Kafka.
const kafkaKey = "kafka/cluster"

// KafkaHealth is the controller's latest observation of a member of the Kafka cluster.
type KafkaHealth struct {
	// Ready says that the group has the current members and, if it is a secondary, that it and the home hear each other.
	Ready bool `json:"ready,omitempty"`
	// Version is that of the members that it has.
	Version  uint64   `json:"version,omitempty"`
	Problems []string `json:"problems,omitempty"`
}

func (h *KafkaHealth) equal(o *KafkaHealth) bool {
	return h.Ready == o.Ready && h.Version == o.Version && slices.Equal(h.Problems, o.Problems)
}

// KafkaStatus implements Broker.
func (c Conn) KafkaStatus(ctx context.Context, q kafkahome.StatusRequest) (kafkahome.Status, error) {
	return kafkahome.Call[kafkahome.Status](ctx, c, protocol.KafkaLinkStatus, q)
}

// ConfigureKafka implements Broker.
func (c Conn) ConfigureKafka(ctx context.Context, cluster kafkahome.Cluster) error {
	_, err := kafkahome.Call[kafkahome.None](ctx, c, protocol.KafkaLinkConfigure, cluster)
	return err
}

// ExtendKafkaGroups implements Broker.
func (c Conn) ExtendKafkaGroups(ctx context.Context, e kafkahome.Extension) error {
	_, err := kafkahome.Call[kafkahome.Rewound](ctx, c, protocol.KafkaLinkRewind, kafkahome.Rewind{Extension: &e})
	return err
}

// HasPlainTopic reports whether the group has a topic of that name without a route.
func (c Conn) HasPlainTopic(ctx context.Context, name string, held []protocol.TopicRoute) (bool, error) {
	if slices.ContainsFunc(held, func(r protocol.TopicRoute) bool { return r.Topic == name }) {
		return false, nil
	}
	_, err := c.Lookup(ctx, name)
	if errors.Is(err, client.ErrUnknownTopic) {
		return false, nil
	}
	return err == nil, err
}

// Adopt makes a plain topic of the home g a spread topic with one share, unless it is one already. It returns the route.
func (c Conn) Adopt(ctx context.Context, g Group, topic string, partitions int) (*Route, error) {
	r := adoptionRoute(g, topic, partitions)
	if err := r.Validate(); err != nil {
		return nil, err
	}
	encoded, err := kafkahome.Call[[]byte](ctx, c, protocol.KafkaLinkAdopt, r.Append(nil))
	if err == nil {
		err = r.Decode(encoded)
	}
	if err == nil {
		err = r.Validate()
	}
	return r, err
}

// CheckAdoption has the home g run the checks of Adopt, and returns who uses the topic.
func (c Conn) CheckAdoption(ctx context.Context, g Group, plain PlainTopic) (*kafkahome.TopicUsers, error) {
	r := adoptionRoute(g, plain.Name, plain.Partitions)
	if err := r.Validate(); err != nil {
		return nil, err
	}
	status, err := c.KafkaStatus(ctx, kafkahome.StatusRequest{Adoption: r.Append(nil)})
	if err == nil && status.Adoption == nil {
		err = refused("replica group %q did not check the topic: upgrade it to 0.9.0 or later", g.Name)
	}
	return status.Adoption, err
}

// adoptionRoute returns the route that a plain topic of the home gets when it is adopted.
func adoptionRoute(home Group, topic string, partitions int) *Route {
	return &Route{protocol.TopicRoute{
		Topic: topic, ID: newRouteID(), Epoch: 1, State: protocol.RouteActive, KeyPartitions: uint16(partitions),
		Shares: []protocol.Share{home.share(partitions)},
	}}
}

func putKafka(c kafkahome.Cluster) Change { return Change{kafkaKey: c} }

func (g *Group) member(slot int32) kafkahome.Member {
	return kafkahome.Member{Group: g.Name, Slot: slot, ClusterID: kafkahome.ID(g.ClusterID), Addrs: g.Addrs}
}

// KafkaHome returns the home.
func (r *Registry) KafkaHome() (Group, error) {
	home := r.Kafka.Home()
	if home == nil {
		return Group{}, refused("no replica group is the home of a Kafka cluster; choose one with " +
			"'mortarctl groups set-home'")
	}
	return r.Group(home.Group)
}

// checkJoins returns why a group, which has reported this status, cannot become a member.
func (r *Registry) checkJoins(name string, status *kafkahome.Status) error {
	switch err := r.checkTakesShares(name); {
	case err != nil:
		return err
	case feature.Level(status.FeatureLevel) < feature.Oldest:
		return refused("replica group %q is at feature level %d, and this needs %d; run "+
			"'mortarmq cluster finalize'", name, status.FeatureLevel, feature.Oldest)
	case status.Required && len(status.Tokens) == 0:
		return refused("replica group %q asks clients to log in, so it needs home_token_file, with the same token in "+
			"every replica group", name)
	case status.Self != "" && status.Cluster.ID != r.Kafka.ID &&
		status.Cluster.Member(status.Self).ClusterID == kafkahome.ID(r.Groups[name].ClusterID):
		return refused("replica group %q belongs to another controller's Kafka cluster; remove it there with "+
			"'mortarctl groups remove'", name)
	}
	return nil
}

// SetHome makes a group the home of the Kafka cluster. status is what it reports.
func (r *Registry) SetHome(name string, status *kafkahome.Status) (Change, error) {
	if home := r.Kafka.Home(); home != nil && home.Group == name {
		return nil, nil
	} else if home != nil {
		return nil, refused("replica group %q is the home; that cannot change, because it has the topic ids and the "+
			"offsets of all Kafka groups", home.Group)
	}
	if err := r.checkJoins(name, status); err != nil {
		return nil, err
	}
	next, g := r.Kafka.Next(), r.Groups[name]
	if next.ID == 0 {
		next.ID = newRouteID()
	}
	next.Members = []kafkahome.Member{g.member(0)}
	return putKafka(next), nil
}

// WithKafka returns a copy of the registry with the Kafka cluster that a change would leave.
func (r *Registry) WithKafka(change Change) *Registry {
	after := *r
	if c, ok := change[kafkaKey].(kafkahome.Cluster); ok {
		after.Kafka = c
	}
	return &after
}

// JoinKafka makes a group a secondary. status is what it reports, with its plain topics, and home what the home does.
func (r *Registry) JoinKafka(name string, status, home *kafkahome.Status, force bool) (Change, error) {
	if _, err := r.KafkaHome(); err != nil {
		return nil, err
	} else if m := r.Kafka.Member(name); m != nil && m.Slot == 0 {
		return nil, refused("replica group %q is the home", name)
	} else if m != nil {
		return nil, nil
	}
	switch err := r.checkJoins(name, status); {
	case err != nil:
		return nil, err
	case !linkable(home, status):
		return nil, refused("replica group %q and the home need the same token in home_token_file", name)
	case len(status.PlainTopics) > 0 && !force:
		return nil, refused("replica group %q has plain topics, such as %q, which Kafka clients would no longer see; "+
			"delete them, or add --force", name, status.PlainTopics)
	case r.Kafka.LastSlot == kafkahome.MaxSlot:
		return nil, refused("%d replica groups have joined this Kafka cluster, which is the limit", kafkahome.MaxSlot)
	}
	next, g := r.Kafka.Next(), r.Groups[name]
	next.LastSlot++ // never one that was used before, whose brokers clients may remember
	next.Members = append(next.Members, g.member(next.LastSlot))
	return putKafka(next), nil
}

// linkable reports whether two groups accept each other's link token.
func linkable(a, b *kafkahome.Status) bool {
	if len(a.Tokens) == 0 || len(b.Tokens) == 0 {
		return len(a.Tokens) == len(b.Tokens)
	}
	return slices.Contains(a.Tokens, b.Tokens[0]) && slices.Contains(b.Tokens, a.Tokens[0])
}

// ReplaceMember puts g, a restored copy, in the place of its original. For a secondary, the caller must first have
// rewound the Kafka groups.
func (r *Registry) ReplaceMember(g Group) (Change, error) {
	next := r.Kafka.Next()
	m := next.Member(g.Name)
	if m == nil || m.ClusterID == kafkahome.ID(g.ClusterID) {
		return nil, nil
	}
	m.ClusterID, m.Addrs = kafkahome.ID(g.ClusterID), g.Addrs
	if m.Slot != 0 {
		m.Restores++
	}
	return putKafka(next), next.Validate()
}

// CheckRestoredHome refuses a copy of the home that has a plain topic in the place of a spread one. It would not take
// the route, and Kafka clients would see only that topic's partitions. isPlain asks the copy.
func (r *Registry) CheckRestoredHome(isPlain func(topic string) (bool, error)) error {
	for _, name := range sortedKeys(r.Topics) {
		if t := r.Topics[name]; !r.kafkaClientsSee(&t) {
			continue
		}
		if plain, err := isPlain(name); err != nil {
			return err
		} else if plain {
			return refused("the restored home has %q as a plain topic, so its backup is older than that spread topic; "+
				"restore a newer one, or read what you need and delete either topic", name)
		}
	}
	return nil
}

func (r *Registry) kafkaClientsSee(t *Topic) bool {
	return t.State() == protocol.RouteActive.String() && r.Kafka.Serves(&t.Route.TopicRoute)
}

// leaveKafka adds to a change that removes a group what takes it out of the Kafka cluster.
func (r *Registry) leaveKafka(name string, change Change) (Change, error) {
	m := r.Kafka.Member(name)
	if m == nil {
		return change, nil
	}
	if others := r.Kafka.Secondaries(); m.Slot == 0 && len(others) > 0 {
		return nil, refused("replica group %q is the home of the Kafka cluster; remove its secondaries first, such as %q",
			name, others[0].Group)
	}
	next := r.Kafka.Next()
	next.Members = slices.DeleteFunc(next.Members, func(m kafkahome.Member) bool { return m.Group == name })
	change[kafkaKey] = next
	return change, nil
}

// checkExtendsInKafka refuses to give a topic that Kafka clients use partitions that they could not reach.
func (r *Registry) checkExtendsInKafka(route *Route, group string) error {
	if r.Kafka.Serves(&route.TopicRoute) && r.Kafka.Member(group) == nil {
		return refused("Kafka clients use topic %q, and could not reach replica group %q; run "+
			"'mortarctl groups join-kafka %[2]s' first", route.Topic, group)
	}
	return nil
}

// PlainTopic is a topic of the home that is yet to be adopted.
type PlainTopic struct {
	Name       string
	Partitions int
	Settings   []byte
}

// CheckAdoption returns why a plain topic of the home cannot be adopted and extended to a group; partitions is as in
// ExtendTopic. An adoption cannot be undone, so this rehearses the extension on a copy of the registry.
func (r *Registry) CheckAdoption(plain PlainTopic, group string, partitions int) error {
	home, err := r.KafkaHome()
	switch t, exists := r.Topics[plain.Name]; {
	case err != nil:
		return err
	case group == home.Name:
		return refused("topic %q is in the home %q already; name the replica group to extend it to", plain.Name, group)
	case t.Delete:
		return refused("topic %q is being deleted; see 'mortarctl topics list'", plain.Name)
	case !exists && len(r.Topics) >= MaxTopics:
		return refused("there are %d spread topics, which is the limit", len(r.Topics))
	}
	route, after := adoptionRoute(home, plain.Name, plain.Partitions), *r
	after.Topics = map[string]Topic{plain.Name: adopted(route).withRoute(route)}
	settings := func(*Topic) ([]byte, error) { return plain.Settings, nil }
	if _, err := after.ExtendTopic(plain.Name, group, partitions, settings); err != nil {
		return err
	}
	g := r.Groups[group]
	route.Shares = append(route.Shares, g.share(cmp.Or(partitions, plain.Partitions)))
	if err := route.Validate(); err != nil { // the controller would roll the extension back
		return refused("%v", err)
	}
	return nil
}

// RecordAdoption registers a route that the home has adopted, unless the controller has found it first.
func (r *Registry) RecordAdoption(route *Route) (Change, error) {
	switch known := r.Topics[route.Topic].Route; {
	case known == nil:
		return adopted(route).withRoute(route).put(), nil
	case known.ID != route.ID:
		return nil, refused("another spread topic %q was created meanwhile; see 'mortarctl status'", route.Topic)
	}
	return nil, nil
}

// AwaitedSecondaries returns the secondaries that are down, and so keep a topic's new partitions from Kafka clients.
func (r *Registry) AwaitedSecondaries(t *Topic) (names []string) {
	if !r.kafkaClientsSee(t) || t.Announced || t.SecondariesHave >= t.Route.Partitions() {
		return nil
	}
	for _, m := range r.Kafka.Secondaries() {
		if r.Groups[m.Group].Health == Down {
			names = append(names, m.Group)
		}
	}
	return names
}

// HiddenFromKafka returns the sorted names of the active topics that Kafka clients do not see although there is a home.
func (r *Registry) HiddenFromKafka() (names []string) {
	if r.Kafka.Home() == nil {
		return nil
	}
	for _, name := range sortedKeys(r.Topics) {
		if t := r.Topics[name]; t.State() == protocol.RouteActive.String() && !r.kafkaClientsSee(&t) {
			names = append(names, name)
		}
	}
	return names
}

// KafkaProblems lists what needs an operator's attention in the Kafka cluster.
func (r *Registry) KafkaProblems() (problems []string) {
	add := func(format string, args ...any) { problems = append(problems, fmt.Sprintf(format, args...)) }
	for _, m := range r.Kafka.Members {
		g, registered := r.Groups[m.Group]
		if !registered {
			add("replica group %q belongs to the Kafka cluster but is not registered; add it with "+
				"'mortarctl groups add'", m.Group)
		}
		for _, problem := range g.Kafka.Problems {
			add("replica group %q of the Kafka cluster %s", m.Group, problem)
		}
	}
	for _, name := range sortedKeys(r.Topics) {
		t := r.Topics[name]
		if !r.kafkaClientsSee(&t) {
			continue
		}
		for _, s := range t.Shares() {
			if r.Kafka.Member(s.Group) == nil {
				add("Kafka clients cannot reach the partitions of topic %q in replica group %q; run "+
					"'mortarctl groups join-kafka %[2]s'", name, s.Group)
			}
		}
		for _, group := range r.AwaitedSecondaries(&t) {
			add("Kafka clients get new partitions of topic %q only when replica group %q, which is down, has its "+
				"route", name, group)
		}
	}
	return problems
}

package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"net/url"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/stat"
)

// statsAnswer is what commands need of the admin interface's /stats.
type statsAnswer struct {
	scope
	Topics      []topicStats      `json:"topics"`
	Groups      []groupStats      `json:"groups"`
	KafkaGroups []stat.KafkaGroup `json:"kafka_groups"`
}

// topicStats is a topic in detail. With those of its groups it is what topics describe --json prints.
type topicStats struct {
	Name         string `json:"name"`
	ID           uint16 `json:"id"`
	State        string `json:"state"`
	PartitionNum uint16 `json:"partitions"`
	Durability   string `json:"durability"`
	// What is missing is not limited.
	RetentionMs     uint64            `json:"retention_ms,omitempty"`
	RetentionBytes  uint64            `json:"retention_bytes,omitempty"`
	RetentionUnread string            `json:"retention_unread,omitempty"`
	Index           bool              `json:"index,omitempty"`
	MaxKeyBytes     uint16            `json:"max_key_bytes,omitempty"`
	Kafka           map[string]string `json:"kafka,omitempty"`
	CreatedEpoch    uint32            `json:"created_epoch"`
	Produced        uint64            `json:"produced"`
	Bytes           uint64            `json:"bytes"`
	Partitions      []partitionStats  `json:"partition_stats"`
	RetentionHolds  []retentionHold   `json:"retention_holds,omitempty"`
	// Of a spread topic.
	Placement   []stat.Share       `json:"placement,omitempty"`
	Unreachable []stat.Unreachable `json:"unreachable,omitempty"`
	Lagging     []stat.Lagging     `json:"lagging,omitempty"`
}

// retentionHold is data that is past the topic's retention, but kept because a group has not finished it.
type retentionHold struct {
	Group    string `json:"group"`
	Messages uint64 `json:"messages"`
	Bytes    uint64 `json:"bytes"`
	Members  int    `json:"members"`
}

type partitionStats struct {
	Partition int    `json:"partition"`
	FirstSeq  uint64 `json:"first_seq"`
	LastSeq   uint64 `json:"last_seq"`
	Depth     uint64 `json:"depth"`

	ReplicaGroup string `json:"replica_group,omitempty" column:"-"`
}

type groupStats struct {
	Group      string           `json:"group"`
	Topic      string           `json:"topic"`
	State      string           `json:"state"`
	Lag        uint64           `json:"lag"` // of the partition that is furthest behind
	InFlight   uint64           `json:"in_flight"`
	Waiting    uint64           `json:"waiting"`
	Delayed    uint64           `json:"delayed"` // of Waiting
	Skipped    uint64           `json:"skipped"`
	Settings   json.RawMessage  `json:"settings"`
	Members    []memberStats    `json:"members"`
	Partitions []groupPartStats `json:"partitions"`

	Unreachable []stat.Unreachable `json:"unreachable"`
	Lagging     []stat.Lagging     `json:"lagging,omitempty"`
}

type groupPartStats struct {
	groupPartition
	// Unsettled are the messages that are not done, in order; of unsettledOf only.
	Unsettled []struct{ First, Last uint64 } `json:"unsettled"`
}

// settled tells of an answer with Unsettled whether a message is done.
func (p *groupPartStats) settled(seq uint64) bool {
	i, _ := slices.BinarySearchFunc(p.Unsettled, seq, func(r struct{ First, Last uint64 }, seq uint64) int { return cmp.Compare(r.Last, seq) })
	return seq <= p.LastSeq && (i == len(p.Unsettled) || seq < p.Unsettled[i].First)
}

type memberStats struct {
	memberRow
	Connected bool   `json:"connected"`
	Addr      string `json:"addr"` // of its connection
}

// connected returns how many members have a connection. On a spread topic a consumer is a member in each replica group, and counts once.
func (g *groupStats) connected() (n int) {
	counts := map[string]int{}
	for _, m := range g.Members {
		if m.Connected {
			counts[m.ReplicaGroup]++
			n = max(n, counts[m.ReplicaGroup])
		}
	}
	return n
}

// An election takes about a second. Where none of several nodes leads they are asked again after electionPause. One that hangs would
// take all the time there is, so the first round has electionRound, and each further one twice as long. A leader that the others know
// but that doesn't answer is waited for no longer than leaderPatience: it is dead, and will be replaced, or out of reach.
const (
	electionPause  = 250 * time.Millisecond
	electionRound  = 2 * time.Second
	leaderPatience = 4 * time.Second
)

// stats gets a topic and its groups, all of them or the one that is named; without a topic, the groups of that name. It is
// the leader's answer: what other nodes know is older. During an election it waits for the next one, all in all for --timeout.
// It fails unless every replica group of a spread topic responds.
func (a *app) stats(ctx context.Context, topic string, group string) (*statsAnswer, error) {
	query := about(topic, group)
	s, err := a.askLeader(ctx, query)
	if err == nil {
		s, err = a.widen(ctx, s, query)
	}
	if err != nil {
		return nil, err
	}
	return s, incomplete(s.unreachable)
}

// unsettledOf is stats, for one replica group, that also tells which messages a group has not done.
func (a *app) unsettledOf(ctx context.Context, topic string, group string) (*statsAnswer, error) {
	query := about(topic, group)
	query.Set("unsettled", "listed")
	return a.askLeader(ctx, query)
}

// about is the query for a topic and a group; either may be empty.
func about(topic, group string) url.Values {
	query := url.Values{}
	if topic != "" {
		query.Set("topic", topic)
	}
	if group != "" {
		query.Set("group", group)
	}
	return query
}

func (a *app) askLeader(ctx context.Context, query url.Values) (*statsAnswer, error) {
	hosts, err := a.adminHosts()
	if err != nil {
		return nil, err
	}
	if len(hosts) == 1 {
		s, err := a.leaderStats(ctx, query)
		return s, a.explainNoLeader(err)
	}
	all, cancel := a.requestContext(ctx)
	defer cancel()
	began := time.Now()
	var why error // what tells most of why there is no answer: that of a node which doesn't lead, not of a round that time cut short
	for round := electionRound; ; round *= 2 {
		one, cancel := context.WithTimeout(all, round)
		s, err := a.leaderStats(one, query)
		late := one.Err() != nil
		cancel()
		if f := (*failure)(nil); !errors.As(err, &f) || f.code != exitUnreachable || !late && !errors.Is(err, errNotLeading) {
			return s, err
		}
		if why == nil || errors.Is(err, errNotLeading) {
			why = err
		}
		u := (*unanswered)(nil)
		if errors.As(err, &u) && u.leader != "" && time.Since(began) > leaderPatience {
			return nil, a.explainNoLeader(err)
		}
		select {
		case <-all.Done():
			return nil, a.explainNoLeader(why)
		case <-time.After(electionPause):
		}
	}
}

// explainNoLeader puts what it means before what the nodes have answered, if it is that they don't lead.
func (a *app) explainNoLeader(err error) error {
	if !errors.Is(err, errNotLeading) {
		return err
	}
	return unreachablef("%s (%w)", a.whyNoLeader(err), err)
}

// leaderStats is askLeader without waiting.
func (a *app) leaderStats(ctx context.Context, query url.Values) (*statsAnswer, error) {
	query = maps.Clone(query)
	query.Set("leader", "required")
	var s statsAnswer
	if err := a.fetch(ctx, "/stats", query, &s); err != nil {
		return nil, err
	}
	return &s, nil
}

// look is stats for who only wants to see: where none of the nodes named leads, it takes what another one knows, which is all
// that is on record but not which members are connected, and says so.
func (a *app) look(ctx context.Context, topic string, group string) (*statsAnswer, error) {
	query := about(topic, group)
	soon, cancel := a.soon(ctx)
	defer cancel()
	s, err := a.leaderStats(soon, query)
	if err == nil {
		return a.widenToShow(ctx, s, query)
	}
	if f := (*failure)(nil); !errors.As(err, &f) || f.code != exitUnreachable {
		return s, err
	}
	s = new(statsAnswer)
	if a.fetch(ctx, "/stats", query, s) != nil {
		return nil, err // that of the first attempt says more
	}
	a.note("a follower responded, so member connections are not shown; %s", a.whyNoLeader(err))
	return a.widenToShow(ctx, s, query)
}

// topic finds a topic in the answer.
func (s *statsAnswer) topic(name string) (*topicStats, bool) {
	for i := range s.Topics {
		if s.Topics[i].Name == name {
			return &s.Topics[i], true
		}
	}
	return nil, false
}

// group finds a group in the answer.
func (s *statsAnswer) group(topic, name string) (*groupStats, bool) {
	for i := range s.Groups {
		if s.Groups[i].Group == name && s.Groups[i].Topic == topic {
			return &s.Groups[i], true
		}
	}
	return nil, false
}

// lastSeqs returns the last committed sequence of each partition of a topic.
func (s *statsAnswer) lastSeqs(topic string) ([]uint64, bool) {
	t, ok := s.topic(topic)
	if !ok {
		return nil, false
	}
	last := make([]uint64, len(t.Partitions))
	for i, p := range t.Partitions {
		last[i] = p.LastSeq
	}
	return last, true
}

// reached tells whether a group has acknowledged everything up to end. A group that does not exist yet has not.
func (s *statsAnswer) reached(topic, group string, end []uint64) bool {
	g, ok := s.group(topic, group)
	if !ok || len(g.Partitions) < len(end) {
		return false
	}
	for i, p := range g.Partitions[:len(end)] { // a spread topic may have grown since
		if p.AckFloor < end[i] {
			return false
		}
	}
	return true
}

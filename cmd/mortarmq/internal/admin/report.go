package admin

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/protocol"
)

// Report is the response of /stats.
type Report struct {
	Scope       `json:"-"`
	Topics      []stat.Topic      `json:"topics"`
	Groups      []Group           `json:"groups"`
	KafkaGroups []stat.KafkaGroup `json:"kafka_groups"`
}

// Topic finds a topic by name.
func (s *Report) Topic(name string) (*stat.Topic, bool) {
	for i := range s.Topics {
		if s.Topics[i].Name == name {
			return &s.Topics[i], true
		}
	}
	return nil, false
}

// Group finds a consumer group by topic and name.
func (s *Report) Group(topic, name string) (*Group, bool) {
	for i := range s.Groups {
		if s.Groups[i].Group == name && s.Groups[i].Topic == topic {
			return &s.Groups[i], true
		}
	}
	return nil, false
}

// KafkaUnreachable returns the replica groups for which the lag of the report's Kafka groups is in doubt: those with
// one of their partitions that this command has not reached, and those that the home does not hear from.
func (s *Report) KafkaUnreachable() []stat.Unreachable {
	var unheard []stat.Unreachable
	read := map[string]bool{}
	for _, t := range stat.KafkaPositions(s.KafkaGroups) {
		unheard = Union(unheard, t.Unreachable)
		for _, p := range t.Partitions {
			read[p.ReplicaGroup] = true
		}
	}
	unrelated := func(u stat.Unreachable) bool { return !read[u.ReplicaGroup] }
	return Union(slices.DeleteFunc(slices.Clone(s.Unreachable), unrelated), unheard)
}

// Group is a stat.Group whose settings stay undecoded, so that commands show exactly those that the broker has, also if
// it is older or newer.
type Group struct {
	statGroup
	Settings json.RawMessage `json:"settings"`
}

// statGroup is an alias that keeps the embedded field from hiding stat.Group's field Group.
type statGroup = stat.Group

// Stat returns the group without its settings.
func (g *Group) Stat() *stat.Group { return &g.statGroup }

// Settled reports whether a message is finished, in a partition that Client.Unsettled returned.
func Settled(p *stat.GroupPartition, seq uint64) bool {
	i, _ := slices.BinarySearchFunc(p.Unsettled, seq,
		func(r stat.Range, seq uint64) int { return cmp.Compare(r.Last, seq) })
	return seq <= p.LastSeq && (i == len(p.Unsettled) || seq < p.Unsettled[i].First)
}

// IsKafka reports whether an element of /groups is a Kafka group.
func (g *Group) IsKafka() bool { return strings.HasPrefix(g.State, stat.KafkaStatePrefix) }

// HeldBack counts the messages that the group cannot get yet because of open Kafka transactions. The leader's lag ends
// at a partition's stable end, so they are what remains up to the last sequence.
func (g *Group) HeldBack() (n uint64) {
	var settings struct{ Broadcast bool }
	noPositions := json.Unmarshal(g.Settings, &settings) == nil && settings.Broadcast && len(g.Members) == 0
	if noPositions || g.State == "deleting" || protocol.TracksRedrive(g.Topic, g.Group) {
		return 0 // such a group reports no lag at all
	}
	for _, p := range g.Partitions {
		n += p.LastSeq - min(p.LastSeq, p.AckFloor+p.Lag)
	}
	return n
}

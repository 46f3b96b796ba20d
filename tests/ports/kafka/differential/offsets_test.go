//go:build interop

package differential

import (
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// indexesByTopic groups the result of somePartitions.
func indexesByTopic(list []partition) (topics []kmsg.OffsetFetchRequestGroupTopic) {
	for i, p := range list {
		if i == 0 || p.topic != list[i-1].topic {
			topics = append(topics, kmsg.OffsetFetchRequestGroupTopic{Topic: p.topic.name, TopicID: p.topic.id})
		}
		t := &topics[len(topics)-1]
		t.Partitions = append(t.Partitions, p.index)
	}
	return topics
}

func offsetCommit(r *run) {
	g := pick(r, r.groups...)
	req, situation := anyVersion(r, kmsg.NewPtrOffsetCommitRequest()), "without membership"
	req.Group = g.name
	if (r.chance(pick(r, 10, 85, 85)) && len(g.members)+len(g.former) > 0) || r.chance(8) {
		var m *member
		m, req.Generation, situation = r.speaker(g)
		req.MemberID, req.InstanceID = m.id, m.instance
	}
	for _, asked := range indexesByTopic(r.somePartitions()) {
		t := kmsg.OffsetCommitRequestTopic{Topic: asked.Topic, TopicID: asked.TopicID}
		if r.chance(4) {
			asked.Partitions = append(asked.Partitions, asked.Partitions[0])
		}
		for _, index := range asked.Partitions {
			p := kmsg.NewOffsetCommitRequestTopicPartition()
			p.Partition, p.Offset = index, pick(r, r.Int64N(50), r.Int64N(50), 0, -1, 1<<40)
			p.LeaderEpoch = pick[int32](r, -1, 0, 3)
			p.Metadata = pick(r, nil, new(""), new("note"))
			if r.chance(8) {
				p.Metadata = new(strings.Repeat(pick(r, "x", "x", "é"), pick(r, 4096, 4097)))
			}
			t.Partitions = append(t.Partitions, p)
		}
		req.Topics = append(req.Topics, t)
	}
	r.transmit(func() {
		situation := situation
		if req.Version >= memberEpochs && req.Generation >= 0 && r.describe(r.kafka, g).State == "Dead" {
			situation = missingGroup
		}
		r.askIn(situation, req)
		if req.Generation < 0 && r.describe(r.kafka, g).State == "Dead" {
			r.advanceOffsetsLog()
		}
		r.settle(g)
	})
}

// commitToMissingGroup is what a member sends after its group was deleted, which few seeds do by chance.
func (r *run) commitToMissingGroup() {
	for _, version := range []int16{memberEpochs - 1, memberEpochs} {
		r.askIn(missingGroup, &kmsg.OffsetCommitRequest{
			Version: version, Group: r.prefix + "deleted", MemberID: "stranger", Generation: 1,
			Topics: []kmsg.OffsetCommitRequestTopic{{
				Topic: r.topics[0].name, Partitions: make([]kmsg.OffsetCommitRequestTopicPartition, 1),
			}},
		})
	}
}

// advanceOffsetsLog commits for a group of no seed. A commit whose metadata is all too large creates its group without
// a write, and Kafka shows that group only after the next one.
func (r *run) advanceOffsetsLog() {
	req := &kmsg.OffsetCommitRequest{Version: 8, Group: "barrier", Generation: -1}
	req.Topics = []kmsg.OffsetCommitRequestTopic{{
		Topic: "first", Partitions: make([]kmsg.OffsetCommitRequestTopicPartition, 1),
	}}
	for _, s := range r.sides() {
		r.look(s, req)
	}
}

func offsetFetch(r *run) {
	const canAskForAll = 2
	req := anyVersion(r, &kmsg.OffsetFetchRequest{RequireStable: r.chance(50)})
	names, situation := r.someGroupNames()
	for _, name := range names {
		g := kmsg.NewOffsetFetchRequestGroup()
		g.Group = name
		if req.Version < canAskForAll || r.chance(60) {
			g.Topics = indexesByTopic(r.somePartitions())
		}
		req.Groups = append(req.Groups, g)
	}
	req.Group = names[0]
	for _, t := range req.Groups[0].Topics {
		req.Topics = append(req.Topics, kmsg.OffsetFetchRequestTopic{Topic: t.Topic, Partitions: t.Partitions})
	}
	r.askIn(situation, req)
}

func offsetDelete(r *run) {
	names, situation := r.someGroupNames()
	req := anyVersion(r, &kmsg.OffsetDeleteRequest{Group: names[len(names)-1]})
	for _, asked := range indexesByTopic(r.somePartitions()) {
		t := kmsg.OffsetDeleteRequestTopic{Topic: asked.Topic}
		for _, index := range asked.Partitions {
			t.Partitions = append(t.Partitions, kmsg.OffsetDeleteRequestTopicPartition{Partition: index})
		}
		req.Topics = append(req.Topics, t)
	}
	if situation != emptyGroupID {
		situation = ""
	}
	for range 1 + r.IntN(2) {
		r.askIn(situation, req)
	}
}

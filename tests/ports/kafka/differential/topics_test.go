//go:build interop

package differential

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// smallLimit is the max.message.bytes of a limited topic.
const smallLimit = 2000

type topic struct {
	name         string
	id, formerID [16]byte
	partitions   int32
	// starts and ends are the partitions' first and next offsets.
	starts, ends map[int32]int64
	// limited topics refuse batches above smallLimit. Stamped ones use LogAppendTime.
	limited, stamped bool
}

type partition struct {
	topic *topic
	index int32
}

// setUpTopics creates the topics that hold records. settingsTopic is for the configs that would make Kafka drop them.
func (r *run) setUpTopics() {
	for _, name := range []string{"a", "b"} {
		t := &topic{name: r.prefix + name}
		r.createForRecords(t)
		r.topics = append(r.topics, t)
	}
	r.create(&topic{name: r.settingsTopic(), partitions: 1}, nil)
}

func (r *run) settingsTopic() string { return r.prefix + "settings" }

func (r *run) missingTopic() *topic {
	return &topic{name: r.prefix + "missing", id: topicID("no such id"), partitions: 1}
}

func (r *run) createForRecords(t *topic) {
	t.partitions, t.limited, t.stamped = 1+r.Int32N(2), r.chance(35), r.chance(20)
	configs := map[string]string{}
	if t.limited {
		configs["max.message.bytes"] = strconv.Itoa(smallLimit)
	}
	if t.stamped {
		configs["message.timestamp.type"] = "LogAppendTime"
	}
	r.create(t, configs)
}

// scratchTopic creates a topic for a single use.
func (r *run) scratchTopic(configs map[string]string) *topic {
	t := &topic{name: r.prefix + r.fresh("scratch"), partitions: 1}
	r.create(t, configs)
	return t
}

func (r *run) create(t *topic, configs map[string]string) {
	asked := kmsg.CreateTopicsRequestTopic{Topic: t.name, NumPartitions: t.partitions, ReplicationFactor: 1}
	for _, name := range slices.Sorted(maps.Keys(configs)) {
		c := kmsg.CreateTopicsRequestTopicConfig{Name: name, Value: new(configs[name])}
		asked.Configs = append(asked.Configs, c)
	}
	r.created = append(r.created, t.name)
	req := &kmsg.CreateTopicsRequest{Topics: []kmsg.CreateTopicsRequestTopic{asked}, TimeoutMillis: timeoutMs}
	r.askAboutReplicas(anyVersion(r, req))
	r.awaitMetadata()
	resp := r.askAboutReplicas(since(r, 10, &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: &t.name}}}))
	t.formerID, t.id, t.ends = t.id, resp.(*kmsg.MetadataResponse).Topics[0].TopicID, map[int32]int64{}
	t.starts = map[int32]int64{}
}

// partition returns one that exists.
func (r *run) partition() partition {
	t := pick(r, r.topics...)
	return partition{t, r.Int32N(t.partitions)}
}

// somePartitions returns distinct partitions, grouped by topic. Now and then one does not exist.
func (r *run) somePartitions() (list []partition) {
	topics := some(r, pick(r, 1, 1, 2), r.topics)
	if r.chance(4) {
		topics = append(topics, r.missingTopic())
	}
	for _, t := range topics {
		for _, index := range some(r, 2, r.Perm(int(t.partitions))) {
			list = append(list, partition{t, int32(index)})
		}
		if r.chance(4) {
			list = append(list, partition{t, pick(r, t.partitions, 70_000, -1)})
		}
	}
	return list
}

func createTopics(r *run) {
	req := anyVersion(r, &kmsg.CreateTopicsRequest{TimeoutMillis: timeoutMs, ValidateOnly: r.chance(70)})
	t := kmsg.CreateTopicsRequestTopic{Topic: r.prefix + r.fresh("new"), NumPartitions: 1, ReplicationFactor: 1}
	if req.ValidateOnly {
		t.Topic = r.prefix + r.fresh("validated")
	}
	assign := func(indexes ...int32) {
		t.NumPartitions, t.ReplicationFactor = -1, -1
		for _, i := range indexes {
			replicas := kmsg.CreateTopicsRequestTopicReplicaAssignment{Partition: i, Replicas: []int32{thisNode}}
			t.ReplicaAssignment = append(t.ReplicaAssignment, replicas)
		}
	}
	situation := ""
	switch r.IntN(16) {
	case 0:
		t.Topic, situation = pick(r, r.topics...).name, "topic exists"
	case 1:
		t.Topic = pick(r, "", t.Topic+" x", t.Topic+"/", t.Topic+"é", t.Topic+strings.Repeat("x", 250))
		situation = "invalid name"
	case 2:
		t.Topic, req.ValidateOnly, situation = pick(r, "."+t.Topic, t.Topic+".", t.Topic+"..x"), true, oddDots
	case 3:
		t.NumPartitions, situation = pick[int32](r, 0, -2), "invalid partition count"
	case 4:
		t.ReplicationFactor, situation = pick[int16](r, 0, -2), "invalid replication factor"
	case 5:
		t.ReplicationFactor, req.ValidateOnly, situation = 3, true, moreReplicasThanNodes
	case 6:
		t.NumPartitions, t.ReplicationFactor, situation = -1, -1, "defaults"
	case 7:
		assign(0, 1)
		situation = "assignment"
	case 8:
		assign(pick(r, []int32{0, 0}, []int32{1}, []int32{0, 2})...)
		situation = "invalid assignment"
	case 9:
		assign(0)
		t.NumPartitions, situation = 1, "assignment and count"
	case 10:
		req.Topics, situation = append(req.Topics, t), "topic named twice"
	default:
		var settings []setting
		settings, situation = r.someSettings()
		for _, s := range settings {
			t.Configs = append(t.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: s.name, Value: s.value})
		}
	}
	req.Topics = append(req.Topics, t)
	resp := r.askIn(situation, req).(*kmsg.CreateTopicsResponse)
	if !req.ValidateOnly && len(resp.Topics) > 0 && resp.Topics[0].ErrorCode == 0 {
		r.created = append(r.created, t.Topic)
		r.awaitMetadata()
		r.ask(since(r, 10, &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: &t.Topic}}}))
		r.describeTopicConfigs(t.Topic)
	}
}

// deleteTopics creates a topic again after deleting it, so that producers, consumers and offsets meet its successor.
func deleteTopics(r *run) {
	req, t := anyVersion(r, &kmsg.DeleteTopicsRequest{TimeoutMillis: timeoutMs}), pick(r, r.topics...)
	times, situation := 1, ""
	switch r.IntN(5) {
	case 0, 1:
		t, situation = r.missingTopic(), "missing topic"
	case 2:
		times, situation = 2, "topic named twice"
	}
	req.TopicNames = slices.Repeat([]string{t.name}, times)
	req.Topics = slices.Repeat([]kmsg.DeleteTopicsRequestTopic{pick(r,
		kmsg.DeleteTopicsRequestTopic{Topic: &t.name}, kmsg.DeleteTopicsRequestTopic{TopicID: t.id},
	)}, times)
	resp := r.askIn(situation, req).(*kmsg.DeleteTopicsResponse)
	if len(resp.Topics) > 0 && resp.Topics[0].ErrorCode == 0 {
		r.awaitMetadata()
		r.ask(since(r, 4, &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: &t.name}}}))
		r.createForRecords(t)
	}
}

func metadata(r *run) {
	const canRefuseCreation, byID = 4, 12
	req := anyVersion(r, &kmsg.MetadataRequest{
		IncludeClusterAuthorizedOperations: r.chance(30), IncludeTopicAuthorizedOperations: r.chance(30),
	})
	add := func(name string) { req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name}) }
	switch r.IntN(16) {
	case 0: // all topics
	case 1:
		req.Topics = []kmsg.MetadataRequestTopic{}
	case 2, 3:
		since(r, canRefuseCreation, req)
		add(r.missingTopic().name)
	case 4:
		req.AllowAutoTopicCreation = r.chance(50)
		add(r.prefix + "in valid")
	case 5, 6:
		t := pick(r, r.missingTopic(), r.topics[0], r.topics[1])
		since(r, byID, req).Topics = []kmsg.MetadataRequestTopic{{TopicID: t.id}}
	case 7:
		name := r.prefix + r.fresh("auto")
		add(name)
		r.created, req.AllowAutoTopicCreation = append(r.created, name), true
		r.askIn(autoCreation, req)
		lookUp := &kmsg.MetadataRequest{Version: byID, Topics: req.Topics}
		for _, s := range r.sides() {
			r.await("the topic is created", func() bool {
				return r.look(s, lookUp).(*kmsg.MetadataResponse).Topics[0].ErrorCode == 0
			})
		}
	default:
		for range 1 + r.IntN(3) {
			add(pick(r, r.topics...).name)
		}
	}
	r.ask(req)
}

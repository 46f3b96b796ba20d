package upgrade

import (
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// seedKafkaGroup creates topic clicks and the Kafka group analytics, which has read one of its three messages.
func seedKafkaGroup(d *deployment) {
	d.cli(d.release, "topics create clicks --partitions 1").output(d.t)
	d.cli(d.release, "pub clicks a b c").output(d.t)
	commitOffset(d, &kmsg.OffsetCommitRequest{Group: "analytics", Generation: -1}, "clicks", 0, 1)
}

// awaitKafkaGroup waits until node i has what seedKafkaGroup has stored.
func awaitKafkaGroup(d *deployment, i int) {
	d.awaitStored(i, "clicks", 3)
	await.True(d.t, "the node has the Kafka group", func() bool {
		var metrics strings.Builder
		err := d.Node(i).Fetch("/metrics", &metrics)
		return err == nil && strings.Contains(metrics.String(), `mortarmq_kafka_group_lag{group="analytics"`)
	})
}

// commitOffset completes req, which names the group and the member, and sends it.
func commitOffset(d *deployment, req *kmsg.OffsetCommitRequest, topic string, partition int32, offset int64) {
	d.t.Helper()
	req.Version, req.Topics = 9, []kmsg.OffsetCommitRequestTopic{{
		Topic: topic, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Partition: partition, Offset: offset}},
	}}
	callKafka(d, req, func(r *kmsg.OffsetCommitResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode })
}

func setGroupConfigs(d *deployment, group string, configs map[string]string) {
	d.t.Helper()
	resource := kmsg.IncrementalAlterConfigsRequestResource{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group,
	}
	for name, value := range configs {
		resource.Configs = append(resource.Configs,
			kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: name, Value: &value})
	}
	callKafka(d, &kmsg.IncrementalAlterConfigsRequest{
		Resources: []kmsg.IncrementalAlterConfigsRequestResource{resource},
	}, func(r *kmsg.IncrementalAlterConfigsResponse) int16 { return r.Resources[0].ErrorCode })
}

// wantKafkaGroup checks a group's type and configs.
func wantKafkaGroup(d *deployment, group, groupType string, configs map[string]string) {
	d.t.Helper()
	listed := callKafka(d, &kmsg.ListGroupsRequest{Version: 5, TypesFilter: []string{groupType}},
		func(r *kmsg.ListGroupsResponse) int16 { return r.ErrorCode }).Groups
	if !slices.ContainsFunc(listed, func(g kmsg.ListGroupsResponseGroup) bool { return g.Group == group }) {
		d.t.Fatalf("%s is not among the groups of type %s: %+v", group, groupType, listed)
	}
	described := callKafka(d, &kmsg.DescribeConfigsRequest{
		Version: 2, Resources: []kmsg.DescribeConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group,
			ConfigNames: slices.Collect(maps.Keys(configs)),
		}},
	}, func(r *kmsg.DescribeConfigsResponse) int16 { return r.Resources[0].ErrorCode })
	got := map[string]string{}
	for _, c := range described.Resources[0].Configs {
		got[c.Name] = *c.Value
	}
	if !maps.Equal(got, configs) {
		d.t.Errorf("group %s has the configs %v, want %v", group, got, configs)
	}
}

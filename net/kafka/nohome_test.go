package kafka

import (
	"encoding/json"
	"fmt"
	"net"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
)

// noHomeTranscript was recorded by this test from the source before replica groups could form one Kafka cluster. It is
// never regenerated: a response that changes on purpose is edited by hand.
const noHomeTranscript = "testdata/nohome.txt"

// setRoute stores a route as the controller would.
func (b *testBroker) setRoute(r protocol.TopicRoute) {
	b.t.Helper()
	b.setRouteWithSettings(r, nil)
}

func (b *testBroker) setRouteWithSettings(r protocol.TopicRoute, settings []byte) {
	b.t.Helper()
	c := must(client.Dial(b.ctx(), b.native.Addr().String(), client.WithLocalShares([16]byte{})))
	defer c.Close()
	if err := c.SetRoute(b.ctx(), r, settings); err != nil {
		b.t.Fatal(err)
	}
}

func (b *testBroker) share(group string, partitions uint16) protocol.Share {
	addrs := []string{b.native.Addr().String()}
	return protocol.Share{Group: group, ClusterID: b.View().ClusterID, Addrs: addrs, Partitions: partitions}
}

// requestsAbout returns one request of each kind that treats spread topics differently once there is a home.
func requestsAbout(topic string, p *transactor) []kmsg.Request {
	first := []int32{0}
	return []kmsg.Request{
		metadataRequest(topic),
		produceRequest(topic, 0, encode("none", values("a"))),
		produceRequest(topic, 2, encode("none", values("a"))),
		fetchRequest(topic, 0, 0, 0),
		offsetRequest(topic, latestOffsetQuery),
		offsetRequest(topic, 0),
		epochRequest(topic, 0, 0),
		commitRequest("billing", topic),
		&kmsg.OffsetFetchRequest{
			Version: 7, Group: "billing", Topics: []kmsg.OffsetFetchRequestTopic{{Topic: topic, Partitions: []int32{0, 2}}},
		},
		p.add(topic),
		p.end(false),
		&kmsg.DescribeProducersRequest{Topics: []kmsg.DescribeProducersRequestTopic{{Topic: topic, Partitions: first}}},
		&kmsg.ElectLeadersRequest{Version: 2, Topics: []kmsg.ElectLeadersRequestTopic{{Topic: topic, Partitions: first}}},
		&kmsg.AlterPartitionAssignmentsRequest{Topics: []kmsg.AlterPartitionAssignmentsRequestTopic{{
			Topic: topic, Partitions: []kmsg.AlterPartitionAssignmentsRequestTopicPartition{{Replicas: first}},
		}}},
		newConsumer("member-"+topic, topic),
		retentionRequest(topic),
		&kmsg.DeleteRecordsRequest{Version: 2, Topics: []kmsg.DeleteRecordsRequestTopic{{
			Topic: topic, Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: 1}},
		}}},
		&kmsg.CreatePartitionsRequest{Version: 3, Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: topic, Count: 9}}},
		createRequest(topic, 2),
		&kmsg.DeleteTopicsRequest{Version: 5, TopicNames: []string{topic}},
	}
}

func epochRequest(topic string, partition, epoch int32) *kmsg.OffsetForLeaderEpochRequest {
	return &kmsg.OffsetForLeaderEpochRequest{Version: 4, ReplicaID: -1, Topics: []kmsg.OffsetForLeaderEpochRequestTopic{{
		Topic: topic, Partitions: []kmsg.OffsetForLeaderEpochRequestTopicPartition{{
			Partition: partition, CurrentLeaderEpoch: noEpoch, LeaderEpoch: epoch,
		}},
	}}}
}

func retentionRequest(topic string) *kmsg.IncrementalAlterConfigsRequest {
	return &kmsg.IncrementalAlterConfigsRequest{Version: 1, Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic,
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: retentionMsConfig, Value: new("86400000")}},
	}}}
}

func TestNoHome_EveryResponseIsAsBefore(t *testing.T) {
	b := startBroker(t, Options{})
	c := b.dial()
	c.create("plain", 2)
	here, elsewhere := b.share("g1", 2), protocol.Share{Group: "g2", ClusterID: [16]byte{2}, Partitions: 2}
	elsewhere.Addrs = here.Addrs
	for i, shares := range [][]protocol.Share{{here, elsewhere}, {elsewhere, here}, {elsewhere}} {
		b.setRoute(protocol.TopicRoute{
			Topic: fmt.Sprint("spread", i), ID: uint64(i + 1), Epoch: 1, State: protocol.RouteActive, KeyPartitions: 2,
			Shares: shares,
		})
	}
	requests := []kmsg.Request{
		&kmsg.MetadataRequest{Version: 12},
		&kmsg.DescribeClusterRequest{Version: 1, EndpointType: 1},
		&kmsg.FindCoordinatorRequest{Version: 4, CoordinatorKeys: []string{"billing"}},
		&kmsg.FindCoordinatorRequest{Version: 3, CoordinatorKey: "id", CoordinatorType: transactionKeyType},
		&kmsg.ListGroupsRequest{Version: 5},
		&kmsg.ListTransactionsRequest{DurationFilterMillis: -1},
	}
	p := c.transactor("id", time.Minute)
	for _, topic := range []string{"spread0", "spread1", "spread2", "missing", "plain"} {
		requests = append(requests, requestsAbout(topic, p)...)
	}
	// These differ from run to run. An id is replaced only if it is set.
	varying := regexp.MustCompile(fmt.Sprintf(`"(ClusterID":"[^"]+"|TopicID":\[[0,]*[1-9][0-9,]*\]|Port":%d|ProducerID":\d+)`,
		b.kafka.Addr().(*net.TCPAddr).Port))
	var got []string
	for _, req := range requests {
		text := strings.ReplaceAll(string(must(json.Marshal(c.receiveAfter(req)))), `,"UnknownTags":{}`, "")
		text = varying.ReplaceAllStringFunc(text, func(field string) string {
			name, _, _ := strings.Cut(field, ":")
			return name + ":*"
		})
		got = append(got, kmsg.NameForKey(req.Key())+" "+text)
	}
	want := strings.Split(strings.TrimSpace(string(must(os.ReadFile(noHomeTranscript)))), "\n")
	if len(got) != len(want) {
		t.Fatalf("%d responses, but %s has %d", len(got), noHomeTranscript, len(want))
	}
	for i := range got {
		if got[i] != want[i] {
			t.Errorf("line %d of %s:\n got %s\nwant %s", i+1, noHomeTranscript, got[i], want[i])
		}
	}
}

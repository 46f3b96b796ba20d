//go:build interop

package differential

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/jvm"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// The topics of the comparison of refusals. The client may manage both, but read and write only the first.
const allowedTopic, deniedTopic = "allowed", "denied"

// Leader hints need a second Kafka broker, and access rules an authorizer. The seeds' Kafka has neither.
func TestSoakSameRefusalsAsKafka(t *testing.T) {
	s := &suite{
		kafka: startKafkaPair(t), ours: startClusterWithGrants(t),
		sent: map[[2]int16]int{}, excused: map[*pattern]bool{},
	}
	r := s.newRun(t, 1)
	r.kafka.prefix, r.ours.prefix = "", ""
	r.denyOnKafka()
	allowed, denied := r.createMovedTopic(allowedTopic), r.createMovedTopic(deniedTopic)

	const formerEpoch, currentEpoch = 0, 1
	for _, c := range []struct {
		client string
		topic  *topic
		epoch  int32
		want   *kerr.Error
	}{
		{admin, allowed, currentEpoch, nil},
		{admin, allowed, formerEpoch, kerr.FencedLeaderEpoch},
		{admin, allowed, currentEpoch + 1, kerr.UnknownLeaderEpoch},
		{admin, denied, formerEpoch, kerr.TopicAuthorizationFailed},
		{admin, &topic{id: topicID("never issued")}, currentEpoch, kerr.UnknownTopicID},
		{followerClient, allowed, formerEpoch, kerr.NotLeaderForPartition},
		{followerClient, denied, formerEpoch, kerr.TopicAuthorizationFailed},
	} {
		req := r.fetchRequest()
		addFetch(req, partition{c.topic, 0}, 0).CurrentLeaderEpoch = c.epoch
		r.askInVersionsSince(topicIDFetch, c.client, req, c.want)
	}
	for to, want := range map[*topic]*kerr.Error{
		allowed: kerr.NotLeaderForPartition, denied: kerr.TopicAuthorizationFailed,
	} {
		r.askInVersionsSince(zstdProduce, followerClient, r.produceOneRequest(partition{to, 0}), want)
	}
}

// askInVersionsSince compares a request in each version from oldest on. Kafka must respond with the given error.
func (r *run) askInVersionsSince(oldest int16, client string, req kmsg.Request, want *kerr.Error) {
	_, highest := r.suite.shared(req.Key())
	for version := oldest; version <= highest; version++ {
		req.SetVersion(version)
		if got := kerr.TypedErrorForCode(firstError(r.collect(r.send(client, "", req)))); got != want {
			r.t.Errorf("Kafka responded to %v with %v, want %v", r.kafka.tree(req), got, want)
		}
	}
}

// startKafkaPair starts the brokers 1 and 2. The first is also the controller, and the second is to lead.
func startKafkaPair(t *testing.T) *broker {
	controller, config := harness.LastingAddr(), maps.Clone(kafkaConfig)
	maps.Copy(config, map[string]string{
		"authorizer.class.name":          "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"allow.everyone.if.no.acl.found": "true",
		"controller.listener.names":      "QUORUM",
		"controller.quorum.voters":       "1@" + controller,
		"listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,QUORUM:SASL_PLAINTEXT",
		// The controller must serve the brokers before the authorizer has loaded its rules.
		"super.users":                        "User:broker",
		"sasl.enabled.mechanisms":            "PLAIN",
		"sasl.mechanism.controller.protocol": "PLAIN",
		"listener.name.quorum.plain.sasl.jaas.config": "org.apache.kafka.common.security.plain.PlainLoginModule " +
			`required username="broker" password="broker" user_broker="broker";`,
	})
	first, err := jvm.StartKafkaWithListeners(t.Context(), t.TempDir(), config, "QUORUM://"+controller)
	must(t, err)
	t.Cleanup(first.Stop)
	config["node.id"], config["process.roles"] = "2", "broker"
	second, err := jvm.StartKafka(t.Context(), t.TempDir(), config)
	must(t, err)
	t.Cleanup(second.Stop)
	b := meet(t, &broker{addr: second.Addr, follower: first.Addr, isKafka: true})
	b.node = 2
	return b
}

// startClusterWithGrants starts three nodes. The alias of their current epoch is 1, as after one move in Kafka.
func startClusterWithGrants(t *testing.T) *broker {
	const token = "differential"
	authFile := filepath.Join(t.TempDir(), "auth.json")
	must(t, os.WriteFile(authFile, fmt.Appendf(nil,
		`{"users":[{"name":"user","token_digests":["%x"],"admin":["*"],"publish":[%[2]q],"consume":[%[2]q]}]}`,
		sha256.Sum256([]byte(token)), allowedTopic), 0o600))
	f := site.Start(t, site.Options{
		Nodes: harness.ClusterSize, Kafka: true, Config: site.Config{"auth_file": authFile, "kafka_auto_create": true},
	})
	leader := f.Leader()
	b := meet(t, &broker{
		addr: f.Nodes[leader].KafkaAddr, follower: f.Nodes[(leader+1)%harness.ClusterSize].KafkaAddr, token: token,
	})
	b.epoch--
	return b
}

// denyOnKafka allows only the management of deniedTopic. Kafka denies the rest once a topic has any rule.
func (r *run) denyOnKafka() {
	req := &kmsg.CreateACLsRequest{Version: 1}
	for _, operation := range []kmsg.ACLOperation{kmsg.ACLOperationCreate, kmsg.ACLOperationDescribe} {
		req.Creations = append(req.Creations, kmsg.CreateACLsRequestCreation{
			ResourceType: kmsg.ACLResourceTypeTopic, ResourceName: deniedTopic,
			ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral,
			Principal:           "User:*", Host: "*", Operation: operation, PermissionType: kmsg.ACLPermissionTypeAllow,
		})
	}
	r.check(kerr.ErrorForCode(firstError(r.look(r.kafka, req))))
}

// createMovedTopic creates a topic of one partition. In Kafka, the partition then moves from broker 1 to broker 2.
func (r *run) createMovedTopic(name string) *topic {
	create := &kmsg.CreateTopicsRequest{Version: 7, TimeoutMillis: timeoutMs, Topics: []kmsg.CreateTopicsRequestTopic{
		{Topic: name, NumPartitions: 1, ReplicationFactor: -1},
	}}
	t := &topic{name: name, id: r.look(r.ours, create).(*kmsg.CreateTopicsResponse).Topics[0].TopicID}

	create.Topics[0].NumPartitions = -1
	create.Topics[0].ReplicaAssignment = []kmsg.CreateTopicsRequestTopicReplicaAssignment{{Replicas: []int32{1, 2}}}
	move := &kmsg.AlterPartitionAssignmentsRequest{
		TimeoutMillis: timeoutMs, Topics: []kmsg.AlterPartitionAssignmentsRequestTopic{{
			Topic: name, Partitions: []kmsg.AlterPartitionAssignmentsRequestTopicPartition{{Replicas: []int32{2}}},
		}},
	}
	withoutAliases, err := r.kafka.dial(admin)
	r.check(err)
	defer withoutAliases.Close()
	for _, req := range []kmsg.Request{create, move} {
		resp, err := withoutAliases.send(req).wait()
		r.check(err)
		r.check(kerr.ErrorForCode(firstError(resp)))
	}
	r.awaitMetadata()
	describe := &kmsg.MetadataRequest{Version: 12, Topics: []kmsg.MetadataRequestTopic{{Topic: &name}}}
	r.await("broker 1 knows of the move", func() bool {
		c, err := r.kafka.send(followerClient, describe)
		r.check(err)
		resp, err := r.kafka.receive(c)
		r.check(err)
		partitions := resp.(*kmsg.MetadataResponse).Topics[0].Partitions
		return len(partitions) == 1 && slices.Equal(partitions[0].Replicas, []int32{thisNode})
	})
	r.awaitMetadata()
	return t
}

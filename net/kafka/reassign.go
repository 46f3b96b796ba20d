package kafka

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

// Every node has every partition and one node leads them all, so the requests in this file change nothing. A request is
// refused unless the cluster is already in the state that it asks for.
//
// AlterPartitionReassignments must be advertised: without it, Terraform's provider changes a replication factor by
// deleting the topic.

const (
	errElectionNotNeeded        int16 = 84
	errNoReassignmentInProgress int16 = 85

	preferredElection = 0
)

// checkPartitionExists refuses a partition that does not exist.
func (c *conn) checkPartitionExists(topic string, partition int32) refusal {
	t, code := c.Topic(topic)
	if code == 0 && (partition < 0 || partition >= api.TotalPartitionCount(t)) {
		code = api.ErrUnknownTopicOrPartition
	}
	return refusal{code: code}
}

func (c *conn) alterReassignments(req *kmsg.AlterPartitionAssignmentsRequest) kmsg.Response {
	if refused := refuseUnlessClusterAdmin(&c.Call, req); refused != nil {
		return refused
	}
	nodes := len(c.s.nodeEndpoints())
	unknownNode := refuse(errInvalidReplicaAssignment, "the replicas must be distinct broker ids")
	tooFew := refuse(api.ErrInvalidReplicationFactor,
		"every node has every partition; set the replication factor to %d", nodes)
	resp := kmsg.NewPtrAlterPartitionAssignmentsResponse()
	resp.AllowReplicationFactorChange = req.AllowReplicationFactorChange
	for _, t := range req.Topics {
		out := kmsg.AlterPartitionAssignmentsResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			r := c.checkPartitionExists(t.Topic, p.Partition)
			switch {
			case r.code != 0:
			case p.Replicas == nil:
				r.code = errNoReassignmentInProgress
			case c.View.Registry.Spread(t.Topic):
				r = refuse(api.ErrPolicyViolation, "the partitions of a spread topic stay where mortarctl has placed them")
			case !c.areDistinctNodes(p.Replicas):
				r = unknownNode
			case len(p.Replicas) < nodes:
				r = tooFew
			}
			out.Partitions = append(out.Partitions, kmsg.AlterPartitionAssignmentsResponseTopicPartition{
				Partition: p.Partition, ErrorCode: r.code, ErrorMessage: r.message,
			})
		}
		resp.Topics = append(resp.Topics, out)
	}
	return resp
}

func (c *conn) electLeaders(req *kmsg.ElectLeadersRequest) kmsg.Response {
	if refused := refuseUnlessClusterAdmin(&c.Call, req); refused != nil {
		return refused
	}
	resp, outcome := kmsg.NewPtrElectLeadersResponse(), refusal{code: errElectionNotNeeded}
	switch leader, preferred := c.leaderEndpoint().id, c.s.nodeEndpoints()[0].id; {
	case leader < 0:
		outcome = refuse(api.ErrLeaderNotAvailable, "the nodes elect a leader by themselves once a majority is running")
	case req.ElectionType == preferredElection && leader != preferred:
		outcome = refuse(api.ErrPolicyViolation,
			`one node leads all partitions; run "mortarmq leader transfer %d"`, preferred)
	}
	asked := req.Topics
	if asked == nil && outcome.code != errElectionNotNeeded { // all partitions that need an election
		for _, t := range c.visibleTopics() {
			all := kmsg.ElectLeadersRequestTopic{Topic: t.Name}
			for p := range int32(t.Partitions) {
				all.Partitions = append(all.Partitions, p)
			}
			asked = append(asked, all)
		}
	}
	for _, t := range asked {
		out := kmsg.ElectLeadersResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			r := c.checkPartitionExists(t.Topic, p)
			if topic, _ := c.Topic(t.Topic); r.code == 0 && p >= int32(topic.Partitions) { // held by a secondary
				r.code = errElectionNotNeeded
			} else if r.code == 0 {
				r = outcome
			}
			out.Partitions = append(out.Partitions, kmsg.ElectLeadersResponseTopicPartition{
				Partition: p, ErrorCode: r.code, ErrorMessage: r.message,
			})
		}
		resp.Topics = append(resp.Topics, out)
	}
	return resp
}

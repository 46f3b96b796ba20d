package kafka

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/access"
)

// operationBits returns Kafka's bit field of authorized operations.
func operationBits(granted bool, ops ...kmsg.ACLOperation) (bits int32) {
	for _, op := range ops {
		if granted {
			bits |= 1 << op
		}
	}
	return bits
}

// topicOperations translates the caller's grants on a topic.
func topicOperations(s *access.Session, topic string) int32 {
	may := func(a access.Action) bool { return s.Allowed(access.Need{Action: a, Topic: topic}) }
	return operationBits(may(access.Read), kmsg.ACLOperationRead) |
		operationBits(may(access.Publish), kmsg.ACLOperationWrite) |
		operationBits(may(access.Describe), kmsg.ACLOperationDescribe, kmsg.ACLOperationDescribeConfigs) |
		operationBits(may(access.ManageTopic),
			kmsg.ACLOperationCreate, kmsg.ACLOperationDelete, kmsg.ACLOperationAlter, kmsg.ACLOperationAlterConfigs)
}

// clusterOperations translates the caller's grants on the cluster. Every user may describe it and get a producer id.
func clusterOperations(s *access.Session) int32 {
	return operationBits(true, kmsg.ACLOperationDescribe, kmsg.ACLOperationDescribeConfigs, kmsg.ACLOperationIdempotentWrite) |
		operationBits(s.Allowed(access.Need{Action: access.ManageCluster}),
			kmsg.ACLOperationCreate, kmsg.ACLOperationAlter, kmsg.ACLOperationAlterConfigs, kmsg.ACLOperationClusterAction)
}

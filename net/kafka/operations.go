package kafka

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/access"
)

// operationBits returns Kafka's bit field of authorized operations, with a bit for each of ops. It returns 0 unless
// granted is true.
func operationBits(granted bool, ops ...kmsg.ACLOperation) (bits int32) {
	for _, op := range ops {
		if granted {
			bits |= 1 << op
		}
	}
	return bits
}

// topicOperations returns the caller's grants on a topic as Kafka's bit field of authorized operations.
func topicOperations(s *access.Session, topic string) int32 {
	may := func(a access.Action) bool { return s.Allowed(access.Need{Action: a, Topic: topic}) }
	return operationBits(may(access.Read), kmsg.ACLOperationRead) |
		operationBits(may(access.Publish), kmsg.ACLOperationWrite) |
		operationBits(may(access.Describe), kmsg.ACLOperationDescribe, kmsg.ACLOperationDescribeConfigs) |
		operationBits(may(access.ManageTopic),
			kmsg.ACLOperationCreate, kmsg.ACLOperationDelete, kmsg.ACLOperationAlter, kmsg.ACLOperationAlterConfigs)
}

// clusterOperations returns the caller's grants on the cluster as Kafka's bit field of authorized operations. Every
// user may describe the cluster and get a producer id.
func clusterOperations(s *access.Session) int32 {
	return operationBits(true, kmsg.ACLOperationDescribe, kmsg.ACLOperationDescribeConfigs, kmsg.ACLOperationIdempotentWrite) |
		operationBits(s.Allowed(access.Need{Action: access.ManageCluster}),
			kmsg.ACLOperationCreate, kmsg.ACLOperationAlter, kmsg.ACLOperationAlterConfigs, kmsg.ACLOperationClusterAction)
}

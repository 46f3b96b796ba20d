//go:build interop

package differential

import "github.com/twmb/franz-go/pkg/kmsg"

// operatorAPIs are those of askAsOperator.
var operatorAPIs = []kmsg.Key{
	kmsg.CreateACLs, kmsg.DeleteACLs, kmsg.DescribeClientQuotas, kmsg.AlterClientQuotas,
	kmsg.DescribeUserSCRAMCredentials, kmsg.AlterUserSCRAMCredentials,
	kmsg.AlterPartitionAssignments, kmsg.ElectLeaders,
}

// askAsOperator sends every version of the requests about users and replicas. It asks for no change that Kafka would
// make, since mortard refuses those.
func (r *run) askAsOperator() {
	topic := r.topics[0].name
	for _, req := range []kmsg.Request{
		&kmsg.CreateACLsRequest{Creations: []kmsg.CreateACLsRequestCreation{{
			ResourceType: kmsg.ACLResourceTypeTopic, ResourceName: topic, Principal: "User:shop", Host: "*",
			ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral, Operation: kmsg.ACLOperationRead,
			PermissionType: kmsg.ACLPermissionTypeAllow,
		}}},
		&kmsg.DeleteACLsRequest{Filters: []kmsg.DeleteACLsRequestFilter{{
			ResourceType: kmsg.ACLResourceTypeAny, ResourcePatternType: kmsg.ACLResourcePatternTypeAny,
			Operation: kmsg.ACLOperationAny, PermissionType: kmsg.ACLPermissionTypeAny,
		}}},
		&kmsg.DescribeClientQuotasRequest{},
		&kmsg.AlterClientQuotasRequest{},
		&kmsg.DescribeUserSCRAMCredentialsRequest{},
		&kmsg.DescribeUserSCRAMCredentialsRequest{
			Users: []kmsg.DescribeUserSCRAMCredentialsRequestUser{{Name: "shop"}},
		},
		&kmsg.AlterUserSCRAMCredentialsRequest{},
		&kmsg.AlterPartitionAssignmentsRequest{
			TimeoutMillis: timeoutMs, AllowReplicationFactorChange: true,
			Topics: []kmsg.AlterPartitionAssignmentsRequestTopic{{
				Topic: topic, Partitions: []kmsg.AlterPartitionAssignmentsRequestTopicPartition{{}, {Partition: 9999}},
			}},
		},
		&kmsg.ElectLeadersRequest{
			TimeoutMillis: timeoutMs,
			Topics:        []kmsg.ElectLeadersRequestTopic{{Topic: topic, Partitions: []int32{0, 9999}}},
		},
	} {
		for version, highest := r.suite.shared(req.Key()); version <= highest; version++ {
			req.SetVersion(version)
			r.ask(req)
		}
	}
}

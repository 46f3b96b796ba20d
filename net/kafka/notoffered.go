package kafka

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

// notOffered answers the requests that tools send routinely for things that MortarMQ does not have. The responses reveal nothing, so they need
// no grant.
var notOffered = []api.Route{
	api.Handle(0, 0, func(*api.Call, *kmsg.ListPartitionReassignmentsRequest) kmsg.Response {
		return kmsg.NewPtrListPartitionReassignmentsResponse() // every node has every partition
	}),
	api.Handle(0, 3, func(*api.Call, *kmsg.DescribeACLsRequest) kmsg.Response {
		return &kmsg.DescribeACLsResponse{ErrorCode: api.ErrSecurityDisabled, ErrorMessage: new("MortarMQ has no Kafka ACLs; the grants of tokens apply")}
	}),
}

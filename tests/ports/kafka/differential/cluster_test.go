//go:build interop

package differential

import (
	"github.com/twmb/franz-go/pkg/kmsg"
)

const transactionCoordinator = 1

// askAlone uses a connection of its own, for a request that may change a connection's state.
func (r *run) askAlone(req kmsg.Request) {
	const client = "alone"
	r.collect(r.send(client, "", req))
	r.kafka.hangUp(client)
	r.ours.hangUp(client)
}

func apiVersions(r *run) {
	r.askAlone(anyVersion(r, &kmsg.ApiVersionsRequest{ClientSoftwareName: "differential", ClientSoftwareVersion: "1"}))
}

func saslHandshake(r *run) {
	r.askAlone(anyVersion(r, &kmsg.SASLHandshakeRequest{Mechanism: pick(r, "PLAIN", "SCRAM-SHA-256")}))
}

func saslAuthenticate(r *run) {
	r.askAlone(anyVersion(r, &kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte("\x00user\x00password")}))
}

func describeCluster(r *run) {
	req := anyVersion(r, kmsg.NewPtrDescribeClusterRequest())
	req.IncludeClusterAuthorizedOperations = r.chance(50)
	r.ask(req)
}

func describeLogDirs(r *run) {
	req := anyVersion(r, kmsg.NewPtrDescribeLogDirsRequest())
	req.Topics = []kmsg.DescribeLogDirsRequestTopic{{Topic: pick(r, r.topics...).name, Partitions: []int32{0, 1}}}
	r.ask(req)
}

func describeACLs(r *run) {
	r.ask(anyVersion(r, &kmsg.DescribeACLsRequest{
		ResourceType: kmsg.ACLResourceTypeAny, ResourcePatternType: kmsg.ACLResourcePatternTypeAny,
		Operation: kmsg.ACLOperationAny, PermissionType: kmsg.ACLPermissionTypeAny,
	}))
}

func listPartitionReassignments(r *run) {
	r.ask(anyVersion(r, &kmsg.ListPartitionReassignmentsRequest{TimeoutMillis: timeoutMs}))
}

func findCoordinator(r *run) {
	req := anyVersion(r, kmsg.NewPtrFindCoordinatorRequest())
	req.CoordinatorKey = pick(r, r.groups...).name
	req.CoordinatorKeys = []string{req.CoordinatorKey, r.prefix + "missing"}
	situation := ""
	if r.chance(25) {
		since(r, 1, req).CoordinatorType, situation = transactionCoordinator, "transactional id"
	}
	r.askIn(situation, req)
}

package kafka

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"reflect"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// wire sends requests exactly as given, without a client's retries and version negotiation.
type wire struct {
	t    *testing.T
	conn net.Conn
}

func (b *broker) dial(t *testing.T) *wire { return dial(site.Context(t), t, b.addr) }

func dial(ctx context.Context, t *testing.T, addr string) *wire {
	t.Helper()
	conn, err := net.Dial("tcp", addr)
	check(t, err)
	t.Cleanup(func() { conn.Close() })
	deadline, _ := ctx.Deadline()
	check(t, conn.SetDeadline(deadline))
	return &wire{t, conn}
}

func (w *wire) send(req kmsg.Request) {
	w.t.Helper()
	_, err := w.conn.Write(kmsg.NewRequestFormatter(kmsg.FormatterClientID("wire")).AppendRequest(nil, req, 1))
	check(w.t, err)
}

func (w *wire) receive(req kmsg.Request) kmsg.Response {
	w.t.Helper()
	var size uint32
	check(w.t, binary.Read(w.conn, binary.BigEndian, &size))
	frame := make([]byte, size)
	_, err := io.ReadFull(w.conn, frame)
	check(w.t, err)
	resp, header := req.ResponseKind(), 4
	if resp.IsFlexible() {
		header++
	}
	check(w.t, resp.ReadFrom(frame[header:]))
	return resp
}

func (w *wire) do(req kmsg.Request) kmsg.Response {
	w.t.Helper()
	w.send(req)
	return w.receive(req)
}

func (w *wire) equal(got, want any) {
	w.t.Helper()
	if !reflect.DeepEqual(got, want) {
		w.t.Fatalf("got %+v, want %+v", got, want)
	}
}

// code requires an error code; nil stands for 0.
func (w *wire) code(got int16, want *kerr.Error) {
	w.t.Helper()
	if err := kerr.TypedErrorForCode(got); err != want {
		w.t.Fatalf("got %v, want %v", err, want)
	}
}

func joinRequest(version int16, group, member string, topics ...string) *kmsg.JoinGroupRequest {
	return &kmsg.JoinGroupRequest{
		Version: version, Group: group, MemberID: member, SessionTimeoutMillis: 600_000, RebalanceTimeoutMillis: 600_000, ProtocolType: "consumer",
		Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: (&kmsg.ConsumerMemberMetadata{Topics: topics}).AppendTo(nil)}},
	}
}

// member is a member's place in a group. outsider commits without one.
type member struct {
	id         string
	generation int32
}

var outsider = member{generation: -1}

// lead joins an empty group and assigns partitions 0 and 1 of a topic to itself.
func (w *wire) lead(version int16, group, topic string) member {
	w.t.Helper()
	joined := w.do(joinRequest(version, group, "", topic)).(*kmsg.JoinGroupResponse)
	if version >= 4 {
		w.code(joined.ErrorCode, kerr.MemberIDRequired)
		joined = w.do(joinRequest(version, group, joined.MemberID, topic)).(*kmsg.JoinGroupResponse)
	}
	w.code(joined.ErrorCode, nil)
	w.equal(joined.LeaderID, joined.MemberID)
	assignment := (&kmsg.ConsumerMemberAssignment{Topics: []kmsg.ConsumerMemberAssignmentTopic{{Topic: topic, Partitions: []int32{0, 1}}}}).AppendTo(nil)
	synced := w.do(&kmsg.SyncGroupRequest{
		Version: min(version, 5), Group: group, MemberID: joined.MemberID, Generation: joined.Generation,
		GroupAssignment: []kmsg.SyncGroupRequestGroupAssignment{{MemberID: joined.MemberID, MemberAssignment: assignment}},
	}).(*kmsg.SyncGroupResponse)
	w.code(synced.ErrorCode, nil)
	w.equal(synced.MemberAssignment, assignment)
	return member{joined.MemberID, joined.Generation}
}

func (w *wire) commit(version int16, group string, m member, topic string, partition int32, offset int64, metadata string) int16 {
	w.t.Helper()
	return w.do(&kmsg.OffsetCommitRequest{
		Version: version, Group: group, MemberID: m.id, Generation: m.generation,
		Topics: []kmsg.OffsetCommitRequestTopic{{Topic: topic, Partitions: []kmsg.OffsetCommitRequestTopicPartition{
			{Partition: partition, Offset: offset, LeaderEpoch: 7, Metadata: &metadata},
		}}},
	}).(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode
}

func (w *wire) fetch(version int16, group, topic string, partition int32) kmsg.OffsetFetchResponseTopicPartition {
	w.t.Helper()
	resp := w.do(&kmsg.OffsetFetchRequest{
		Version: version, Group: group, Topics: []kmsg.OffsetFetchRequestTopic{{Topic: topic, Partitions: []int32{partition}}},
		Groups: []kmsg.OffsetFetchRequestGroup{{Group: group, Topics: []kmsg.OffsetFetchRequestGroupTopic{{Topic: topic, Partitions: []int32{partition}}}}},
	}).(*kmsg.OffsetFetchResponse)
	if version >= 8 {
		return kmsg.OffsetFetchResponseTopicPartition(resp.Groups[0].Topics[0].Partitions[0])
	}
	return resp.Topics[0].Partitions[0]
}

func (w *wire) heartbeat(version int16, group string, m member) int16 {
	w.t.Helper()
	return w.do(&kmsg.HeartbeatRequest{Version: version, Group: group, MemberID: m.id, Generation: m.generation}).(*kmsg.HeartbeatResponse).ErrorCode
}

func (w *wire) leave(version int16, group string, m member) int16 {
	w.t.Helper()
	return w.do(&kmsg.LeaveGroupRequest{
		Version: version, Group: group, MemberID: m.id, Members: []kmsg.LeaveGroupRequestMember{{MemberID: m.id}},
	}).(*kmsg.LeaveGroupResponse).ErrorCode
}

func (w *wire) describe(version int16, group string) kmsg.DescribeGroupsResponseGroup {
	w.t.Helper()
	return w.do(&kmsg.DescribeGroupsRequest{Version: version, Groups: []string{group}}).(*kmsg.DescribeGroupsResponse).Groups[0]
}

func (w *wire) list(version int16, states ...string) (names []string) {
	w.t.Helper()
	resp := w.do(&kmsg.ListGroupsRequest{Version: version, StatesFilter: states}).(*kmsg.ListGroupsResponse)
	w.code(resp.ErrorCode, nil)
	for _, g := range resp.Groups {
		names = append(names, g.Group)
	}
	return names
}

func (w *wire) deleteGroup(version int16, group string) int16 {
	w.t.Helper()
	return w.do(&kmsg.DeleteGroupsRequest{Version: version, Groups: []string{group}}).(*kmsg.DeleteGroupsResponse).Groups[0].ErrorCode
}

func (w *wire) deleteOffset(group, topic string, partition int32) int16 {
	w.t.Helper()
	resp := w.do(&kmsg.OffsetDeleteRequest{
		Group: group, Topics: []kmsg.OffsetDeleteRequestTopic{{Topic: topic, Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{Partition: partition}}}},
	}).(*kmsg.OffsetDeleteResponse)
	if resp.ErrorCode != 0 {
		return resp.ErrorCode
	}
	return resp.Topics[0].Partitions[0].ErrorCode
}

package groups

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/membership"
	"github.com/mortarmq/mortarmq/net/kafka/internal/reconcile"
)

// twoPartitions has every topic, all under one id.
type twoPartitions struct{}

func (twoPartitions) Find(string) (reconcile.Topic, bool) {
	return reconcile.Topic{PartitionCount: 2}, true
}

func sameTopics() reconcile.TopicSource { return twoPartitions{} }

// conversionRig has the group g, whose classic member owns both partitions of a topic.
type conversionRig struct {
	catalogRig
	classicRows catalogRig
	classic     membership.Identity
	generation  int32
}

func withConversionRig(t *testing.T, userData []byte, f func(r *conversionRig)) {
	withCatalogRig(t, func(base catalogRig) {
		r := &conversionRig{catalogRig: base, classicRows: catalogRig{stored: &fakeTable{rows: map[string][]byte{}}}}
		r.changeLeader()
		j := r.classicJoin()
		j.NewMemberID = "classic"
		joined := r.runAndAwaitReply("g", true, func(g *membership.Group, now time.Duration, ticket membership.Ticket) {
			j.Ticket = ticket
			g.Join(now, j)
		})
		r.classic.MemberID, r.generation = joined.MemberID, joined.Generation
		all := kmsg.ConsumerMemberAssignment{
			Topics:   []kmsg.ConsumerMemberAssignmentTopic{{Topic: "orders", Partitions: []int32{0, 1}}},
			UserData: userData,
		}
		expect(r.rig, r.syncGroup("g", sameTopics, &membership.SyncRequest{
			Identity: r.classic, Generation: r.generation, Assignments: map[string][]byte{"classic": all.AppendTo(nil)},
		}).Code, membership.OK)
		f(r)
	})
}

func (r *conversionRig) changeLeader() {
	r.newLeader()
	r.memberStore = newMemberStore(r.classicRows, [16]byte{}, slog.New(slog.DiscardHandler))
	expect(r.rig, r.loadClassicGroups(), 0)
}

func (r *conversionRig) classicJoin() membership.JoinRequest {
	topics := []string{"orders"}
	metadata := (&kmsg.ConsumerMemberMetadata{Topics: topics}).AppendTo(nil)
	return membership.JoinRequest{
		Identity: r.classic, ProtocolType: consumerProtocolType, Topics: topics, SessionTimeout: time.Minute,
		Protocols: []membership.Protocol{{Name: "range", Metadata: metadata}},
	}
}

func (r *conversionRig) classicBeat() membership.Code {
	return membership.Code(r.heartbeat("g", sameTopics, r.classic, r.generation))
}

// rejoin has the classic member give up its partitions and join the consumer group. It returns how many it gets.
func (r *conversionRig) rejoin() int {
	expect(r.rig, r.withResolvedGroup("g", sameTopics, func(k *catalog, topics reconcile.TopicSource) {
		r.generation = k.mixedGroupFor("g", topics).join(r.classicJoin()).Generation
	}), 0)
	var a kmsg.ConsumerMemberAssignment
	synced := r.syncGroup("g", sameTopics, &membership.SyncRequest{Identity: r.classic, Generation: r.generation})
	expect(r.rig, a.ReadFrom(synced.Assignment), nil)
	return len(a.Topics[0].Partitions)
}

// consumerBeat returns how many partitions the other member is assigned, or the negated error code.
func (r *conversionRig) consumerBeat(epoch int32) int {
	var reply reconcile.Reply
	var f failure
	h := &reconcile.Heartbeat{MemberID: "new", Epoch: epoch, SubscribedTopics: []string{"orders"}, RebalanceTimeout: time.Minute}
	code := r.withResolvedGroup("g", sameTopics, func(k *catalog, topics reconcile.TopicSource) {
		reply, f = k.heartbeat("g", h, topics)
	})
	if code != 0 {
		return -int(code)
	}
	return len(reply.Assignment) - int(f.code)
}

func TestConvert_BothProtocolsShareATopicThroughChangesOfLeader(t *testing.T) {
	withConversionRig(t, nil, func(r *conversionRig) {
		expect(r.rig, r.consumerBeat(0), 0)
		expect(r.rig, len(r.classicRows.stored.rows), 0)
		r.changeLeader()
		expect(r.rig, r.classicBeat(), membership.RebalanceInProgress)
		expect(r.rig, r.consumerBeat(0), 0)
		from := committer{Identity: r.classic, epoch: r.generation, predatesConsumerProtocol: true}
		expect(r.rig, r.commitOffsets("g", from, nil), 0)
		expect(r.rig, r.rejoin(), 1)
		expect(r.rig, membership.Code(r.commitOffsets("g", from, nil)), membership.IllegalGeneration)
		expect(r.rig, r.consumerBeat(0), 1)
		r.changeLeader()
		expect(r.rig, r.classicBeat(), membership.OK)

		r.consumerBeat(reconcile.LeaveEpoch)
		expect(r.rig, r.classicBeat(), membership.RebalanceInProgress)
		expect(r.rig, len(r.stored.rows), 0)
		r.changeLeader()
		expect(r.rig, r.classicBeat(), membership.RebalanceInProgress)
		expect(r.rig, r.typeOf("g"), classicType)
	})
}

func TestConvert_AFailureAfterAnyRowGivesNoPartitionASecondOwner(t *testing.T) {
	const rows = 4 // the group and a member, twice
	for stored := range rows + 1 {
		for _, failsOver := range []bool{false, true} {
			withConversionRig(t, nil, func(r *conversionRig) {
				r.stored.hold = true
				result := start(func() int { return r.consumerBeat(0) })
				var written []coord.Row
				for i := 0; len(result) == 0; i++ {
					w := r.stored.held[i]
					written = append(written, w.rows...)
					var err error
					if len(written) >= stored {
						err = errors.New("no quorum")
					}
					start(func() bool { w.done(err); return true })
				}
				expect(r.rig, <-result, -int(api.ErrCoordinatorNotAvailable))
				r.stored.hold = false
				r.stored.apply(written[:stored])
				if failsOver {
					r.changeLeader()
				}
				expect(r.rig, r.classicBeat() == membership.RebalanceInProgress, stored == rows)
				expect(r.rig, r.consumerBeat(0), 0)
				expect(r.rig, r.rejoin(), 1)
				expect(r.rig, r.consumerBeat(0), 1)
			})
		}
	}
}

// failingTable stores all rows, but reports a failure for every write after the first, and cannot be read.
type failingTable struct {
	stored *fakeTable
	writes int
}

func (f *failingTable) Write(rows []coord.Row, done func(error)) {
	f.stored.apply(rows)
	var err error
	f.writes++
	if f.writes > 1 {
		err = errors.New("no quorum")
	}
	done(err)
}

func (*failingTable) Rows(context.Context) ([]coord.Row, error) {
	return nil, errors.New("no quorum")
}

// rebalance takes the classic member through a join and a sync that have already found its group to be classic. It
// returns how many of the wanted partitions the member gets.
func (r *conversionRig) rebalance(wanted ...int32) int {
	joined := r.runAndAwaitReply("g", false, func(g *membership.Group, now time.Duration, ticket membership.Ticket) {
		j := r.classicJoin()
		j.Ticket = ticket
		g.Join(now, j)
	})
	a := kmsg.ConsumerMemberAssignment{
		Topics: []kmsg.ConsumerMemberAssignmentTopic{{Topic: "orders", Partitions: wanted}},
	}
	synced := r.runAndAwaitReply("g", false, func(g *membership.Group, now time.Duration, ticket membership.Ticket) {
		g.Sync(now, membership.SyncRequest{
			Identity: r.classic, Generation: joined.Generation, Ticket: ticket,
			Assignments: map[string][]byte{"classic": a.AppendTo(nil)},
		})
	})
	if synced.Code != membership.OK {
		return 0
	}
	return len(wanted)
}

func TestConvert_AClassicGroupAssignsNothingWhileTheCatalogIsUnknown(t *testing.T) {
	withConversionRig(t, nil, func(r *conversionRig) {
		expect(r.rig, r.rebalance(0), 1)
		failing := &failingTable{stored: r.stored}
		r.catalog.writeQueue.table, r.catalogStore.table = failing, failing
		expect(r.rig, r.consumerBeat(0), -int(api.ErrCoordinatorNotAvailable))
		classic := r.rebalance(0, 1)

		r.catalogStore.table = r.catalogRig
		if other := r.consumerBeat(0); classic != 0 || other != 1 {
			t.Errorf("of 2 partitions, the classic member got %d in the failure and the other has %d", classic, other)
		}
	})
}

func TestConvert_RefusesAGroupWithACustomAssignor(t *testing.T) {
	withConversionRig(t, []byte("state"), func(r *conversionRig) {
		expect(r.rig, r.consumerBeat(0), -int(codeGroupIDNotFound))
		expect(r.rig, r.classicBeat(), membership.OK)
	})
}

// A member's last join can name a partition that the leader has since given to another one.
func TestConvert_AnAssignmentOutweighsAnEarlierClaim(t *testing.T) {
	member := func(id string, claimed []int32, assigned int32) membership.StoredMember {
		metadata := kmsg.ConsumerMemberMetadata{
			Version: 1, Topics: []string{"orders"},
			OwnedPartitions: []kmsg.ConsumerMemberMetadataOwnedPartition{{Topic: "orders", Partitions: claimed}},
		}
		assignment := kmsg.ConsumerMemberAssignment{
			Topics: []kmsg.ConsumerMemberAssignmentTopic{{Topic: "orders", Partitions: []int32{assigned}}},
		}
		return membership.StoredMember{Assignment: assignment.AppendTo(nil), JoinRequest: membership.JoinRequest{
			Identity: membership.Identity{MemberID: id}, ProtocolType: consumerProtocolType, Topics: metadata.Topics,
			Protocols:      []membership.Protocol{{Name: "sticky", Metadata: metadata.AppendTo(nil)}},
			SessionTimeout: time.Minute,
		}}
	}
	withConversionRig(t, nil, func(r *conversionRig) {
		r.memberStore.store("g", &membership.Snapshot{
			Generation: 7, ProtocolType: consumerProtocolType, Protocol: "sticky", LeaderMemberID: "classic",
			Members: []membership.StoredMember{member("classic", []int32{0, 1}, 0), member("owner", nil, 1)},
		})
		expect(r.rig, r.memberStore.awaitStored(r.ctx, "g"), true)
		r.changeLeader()
		expect(r.rig, r.consumerBeat(0), 0)
		var kept bool
		expect(r.rig, r.withCatalog("g", func(k *catalog) {
			_, kept = k.member("g", "owner").Assigned[reconcile.Partition{Index: 1}]
		}), 0)
		expect(r.rig, kept, true)
	})
}

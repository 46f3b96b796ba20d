package coord

import (
	"fmt"
	"math"
	"slices"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

type seedScript struct {
	name   string
	script []byte
}

func seedOf(name string, steps ...[]byte) seedScript {
	return seedScript{name, slices.Concat(steps...)}
}

func seedScripts() []seedScript {
	return slices.Concat(deliverySeeds(), catalogSeeds(), readSeeds(), transactionSeeds())
}

func frameStep(frame []byte) []byte {
	op, payload, _, err := protocol.ParseFrameV2(frame)
	if err != nil || len(payload) > math.MaxUint8 || !slices.Contains(scriptOps, op) {
		panic(fmt.Sprintf("frame %x does not fit a script: %v", frame, err))
	}
	return append([]byte{byte(slices.Index(scriptOps, op)), byte(len(payload))}, payload...)
}

func requestStep(m interface{ AppendFrame([]byte) []byte }) []byte {
	return frameStep(m.AppendFrame(nil))
}

func waitStep(seconds byte) []byte {
	return append([]byte{stepWait, seconds}, make([]byte, seconds)...)
}

// withOptions sets options on the first of the steps.
func withOptions(options byte, steps []byte) []byte {
	return append([]byte{steps[0] | options}, steps[1:]...)
}

// joinSteps subscribes to group g and accepts the partition.
func joinSteps(flags uint16) []byte {
	assignment := uint32(1)
	if flags&protocol.SubFlagBroadcast != 0 {
		assignment = 0
	}
	return slices.Concat(
		requestStep(&protocol.Sub{Group: []byte("g"), TopicID: 1, Partition: protocol.AnyPartition, Flags: flags}),
		requestStep(&protocol.ControlAck{
			NoticeID: 1<<32 + 1, GroupID: 1, MembershipEpoch: 1, AssignmentEpoch: assignment, OwnershipEpoch: 1,
		}))
}

// nackStep returns a message after its first delivery.
func nackStep(seq uint64, reason protocol.NackReason) []byte {
	return requestStep(&protocol.Nack{
		SubscriptionID: 1, TopicID: 1, Sequence: seq, DeliveryID: 1<<40 + seq, OwnershipEpoch: 1, Reason: reason,
	})
}

func deliverySeeds() []seedScript {
	const batches = protocol.SubFlagStream | protocol.SubFlagBatches
	stream, subscribe, publish := joinSteps(protocol.SubFlagStream), frameStep(sub("g", 1)), []byte{stepPublish, 0}
	ack := requestStep(&protocol.Ack{SubscriptionID: 1, TopicID: 1, Sequence: 1, DeliveryID: 1<<40 + 1, OwnershipEpoch: 1})
	ranges := requestStep(&protocol.AckRanges{
		SubscriptionID: 1, TopicID: 1, OwnershipEpoch: 1,
		Runs: []protocol.AckRun{{Sequence: 1, Count: 2, DeliveryID: 1<<40 + 1}},
	})
	pull := requestStep(&protocol.Pull{
		SubscriptionID: 1, MemberID: firstMember, MembershipEpoch: 1, AssignmentEpoch: 1, OwnershipEpochs: []uint64{1},
		MaxMsgs: 5, MaxBytes: 1000, WaitMs: 9,
	})
	credit := requestStep(&protocol.Credit{
		SubscriptionID: 1, MembershipEpoch: 1, Mode: protocol.CreditAdd, Count: 3, Bytes: 100,
	})
	prefetched := requestStep(&protocol.Prefetched{SubscriptionID: 1, TopicID: 1, Referral: 1, Count: 1, MessageBytes: 5})
	window := requestStep(&protocol.Credit{
		SubscriptionID: 1, MembershipEpoch: 1, Mode: protocol.CreditSet, Count: 3, Bytes: 1000,
	})
	token := protocol.LeaseToken{1}
	detach := requestStep(&protocol.Nack{
		SubscriptionID: 1, TopicID: 1, Sequence: 1, DeliveryID: 1<<40 + 4, OwnershipEpoch: 1,
		Flags: protocol.NackFlagDetach, Token: token,
	})
	settle := func(action protocol.SettleAction) []byte {
		return requestStep(&protocol.Settle{
			TopicID: 1, Incarnation: protocol.UnknownIncarnation, Sequence: 1, Token: token, Action: action, Group: "g",
		})
	}
	return []seedScript{
		seedOf("detached lease", frameStep(declareGroup("t", "g", `{"shared":true,"ordered":true}`, 0)),
			joinSteps(batches|protocol.SubFlagShared|protocol.SubFlagLeases), window, detach,
			settle(protocol.SettleExtend), settle(protocol.SettleAck)),
		seedOf("leave", subscribe, frameStep(heartbeat(1, firstMember, 1, 0, protocol.MemberLeave)), subscribe),
		seedOf("stream", stream, withOptions(stepPipelined, ack), nackStep(2, protocol.NackRetryLater), credit),
		seedOf("dead letter", stream, nackStep(1, protocol.NackReject), nackStep(2, protocol.NackReject),
			frameStep(sub("h", 2))),
		seedOf("pull", joinSteps(0), pull, pull, publish, frameStep(declare("t", 0, protocol.DeclareFlagDelete)),
			frameStep(declare("t", 1, 0)), frameStep(sub("h", 2))),
		seedOf("batches", joinSteps(batches|protocol.SubFlagRefs), ranges, prefetched),
		seedOf("shared", joinSteps(batches|protocol.SubFlagShared|protocol.SubFlagLeases), ranges),
		seedOf("broadcast", joinSteps(protocol.SubFlagStream|protocol.SubFlagBroadcast), ack),
		seedOf("lost member", stream, withOptions(stepOtherClient, subscribe), []byte{stepReconnect, 0}, waitStep(4)),
		seedOf("expired lease", frameStep(declareGroup("t", "g", `{"ordered":true,"lease_ms":1000,"max_attempts":1}`, 0)),
			stream, waitStep(2)),
	}
}

func catalogSeeds() []seedScript {
	group, stream := frameStep(declareGroup("t", "g", "", 0)), joinSteps(protocol.SubFlagStream)
	update := func(settings string) []byte {
		return requestStep(&protocol.Declare{
			Topic: []byte("t"), Flags: protocol.DeclareFlagSettings | protocol.DeclareFlagUpdate, Settings: []byte(settings),
		})
	}
	purge := frameStep(declare("t", 0, protocol.DeclareFlagPurge))
	route := requestStep(&protocol.SetRoute{Route: protocol.TopicRoute{
		Topic: "u", ID: 1, Epoch: 1, State: protocol.RouteActive, KeyPartitions: 2,
		Shares: []protocol.Share{{Group: "a", ClusterID: [16]byte{1}, Addrs: []string{"h:1"}, Partitions: 2}},
	}})
	seeds := []seedScript{
		seedOf("retention", update(`{"retention_ms":60000}`), waitStep(1), purge),
		seedOf("compaction", update(`{"compact":true}`), stream, waitStep(1), purge),
		seedOf("route", route, requestStep(&protocol.RouteQuery{Topic: "u"}),
			requestStep(&protocol.Definition{Scope: protocol.DefinitionWhole, Topic: "u"})),
		seedOf("pause", stream, frameStep(declareGroup("t", "g", `{"paused":true}`, protocol.DeclareFlagUpdate)),
			frameStep(declareGroup("t", "g", "", protocol.DeclareFlagDelete))),
	}
	for _, kind := range declareKinds {
		seeds = append(seeds, seedOf(kind.want, group, frameStep(kind.frame), stream))
	}
	for to := range protocol.ResetTime + 1 {
		reset := protocol.Reset{To: to, Options: protocol.ResetForce | protocol.ResetCountDelayed}
		if to >= protocol.ResetSequence {
			reset.Value = 2
		}
		seeds = append(seeds, seedOf(fmt.Sprint("reset ", to), stream, requestStep(&protocol.Declare{
			Topic: []byte("t"), Group: []byte("g"), Flags: protocol.DeclareFlagGroup | protocol.DeclareFlagReset, Reset: reset,
		})))
	}
	return seeds
}

func readSeeds() []seedScript {
	const incarnation = protocol.UnknownIncarnation
	seeds := []seedScript{
		seedOf("query", requestStep(&protocol.Query{
			TopicID: 1, Incarnation: incarnation, From: 1, SinceMs: 1, Limit: 2, Term: []byte("key"),
		})),
		seedOf("trace", joinSteps(protocol.SubFlagStream), nackStep(1, protocol.NackReject),
			requestStep(&protocol.Trace{TopicID: 1, Incarnation: incarnation, Sequence: 1})),
	}
	for start := range protocol.FetchFromEnd + 1 {
		seeds = append(seeds, seedOf(fmt.Sprint("fetch ", start), requestStep(&protocol.Fetch{
			TopicID: 1, Incarnation: incarnation, Start: start, Position: 1, MaxBytes: 1000, WaitMs: 9,
		})))
	}
	return seeds
}

func transactionSeeds() []seedScript {
	const incarnation = protocol.UnknownIncarnation
	var message batch.Builder
	message.Add(&batch.Message{Key: []byte("key"), Value: []byte("value")})
	group, token := []byte("p"), protocol.TxToken{1}
	listen := requestStep(&protocol.TxListen{TopicID: 1, Incarnation: incarnation, Group: group, Answers: true})
	prepare := requestStep(&protocol.TxPrepare{
		TopicID: 1, Incarnation: incarnation, Token: token, Group: group, DelayMs: 2000,
		Schedule: protocol.TxSchedule{CheckAfterMs: 1000, CheckIntervalMs: 1000, MaxChecks: 1, TimeoutMs: 5000},
		Batch:    message.Finish(nil, batch.None),
	})
	commit := requestStep(&protocol.TxEnd{
		TopicID: 1, Incarnation: incarnation, ID: protocol.NewTxID(1, 0, token), Decision: protocol.TxCommit, Group: group,
	})
	return []seedScript{
		seedOf("commit", listen, prepare, commit, joinSteps(protocol.SubFlagStream)),
		seedOf("undecided", listen, prepare, waitStep(1), requestStep(&protocol.TxList{TopicID: 1})),
	}
}

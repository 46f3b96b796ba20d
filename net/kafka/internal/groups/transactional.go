package groups

import (
	"cmp"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/kafkatxn"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/membership"
)

// A transaction stages rows of the offsets table with the transaction coordinator, which writes them together with the
// decision to commit. Staging, committing and the check for staged offsets all happen under leaderTerm.mu. So once a
// member's generation has been accepted, the partition's next owner either gets UNSTABLE_OFFSET_COMMIT or sees the
// transaction's outcome.

const codeUnstableOffsetCommit int16 = 88

// firstAbortableCommitVersion is the first version of TxnOffsetCommit that defines TRANSACTION_ABORTABLE.
// firstCommitBeginningTxn is the first version that needs no AddOffsetsToTxn before it.
const (
	firstAbortableCommitVersion = 4
	firstCommitBeginningTxn     = 5
)

// TxnOffsetCommit serves the TxnOffsetCommit request, which stages a group's offsets in a transaction.
func (co *Coordinator) TxnOffsetCommit(c *api.Call, req *kmsg.TxnOffsetCommitRequest) kmsg.Response {
	resp, commits := kmsg.NewPtrTxnOffsetCommitResponse(), map[partition]committedOffset{}
	caller := c.TransactionCaller(req.TransactionalID, req.ProducerID, req.ProducerEpoch)
	caller.Begins = req.Version >= firstCommitBeginningTxn
	forbidden := c.AuthorizeTransaction(caller)
	t, refused := co.termForGroup(c, req.Group)
	var located []*kmsg.TxnOffsetCommitResponseTopicPartition
	for _, rt := range req.Topics {
		denied := cmp.Or(forbidden, authorize(c, access.Join, req.Group, rt.Topic))
		topic, missing := c.Topic(rt.Topic)
		out := make([]kmsg.TxnOffsetCommitResponseTopicPartition, len(rt.Partitions))
		for i, rp := range rt.Partitions {
			p, code := locatePartition(topic, cmp.Or(denied, refused, missing), rp.Partition)
			out[i].Partition, out[i].ErrorCode = rp.Partition, code
			if code != 0 {
				continue
			}
			if located = append(located, &out[i]); metadataTooLong(stringOrEmpty(rp.Metadata)) {
				out[i].ErrorCode = codeOffsetMetadataTooLarge
			} else {
				commits[p] = offsetToStore(c, p, committedOffset{rp.Offset, rp.LeaderEpoch, stringOrEmpty(rp.Metadata)})
			}
		}
		resp.Topics = append(resp.Topics, kmsg.TxnOffsetCommitResponseTopic{Topic: rt.Topic, Partitions: out})
	}
	if len(located) == 0 {
		return resp
	}
	code := c.RunTxnRequest(caller.ID, func(done func(kafkatxn.Code)) (code int16) {
		failed := t.withOffsets(func(o *offsetStore) { code = stageOffsets(c, t, o, caller, req, commits, done) })
		return cmp.Or(failed, code)
	})
	if code == int16(kafkatxn.InvalidState) && req.Version >= firstAbortableCommitVersion {
		code = api.ErrTransactionAbortable
	}
	for _, out := range located {
		out.ErrorCode = cmp.Or(api.DowngradeFencedCode(code), out.ErrorCode)
	}
	return resp
}

// stageOffsets adds offsets to a transaction. If it returns 0, done gets the result. The caller holds t.mu.
func stageOffsets(
	c *api.Call, t *leaderTerm, o *offsetStore, caller kafkatxn.Caller, req *kmsg.TxnOffsetCommitRequest,
	commits map[partition]committedOffset, done func(kafkatxn.Code),
) int16 {
	var allowed kafkatxn.Code
	if code := c.WithTxnCoordinator(func(m *kafkatxn.Machine) { allowed = m.MayStage(caller) }); code != 0 {
		return code
	} else if allowed != kafkatxn.OK {
		done(allowed)
		return 0
	}
	refused := admitTxnOffsets(c, t, o, req, commits)
	return c.WithTxnCoordinator(func(m *kafkatxn.Machine) {
		if refused == 0 {
			m.Stage(caller, offsetRows(req.Group, commits), done)
			return
		}
		// Begin the transaction although the group has refused the offsets, because the producer considers it begun.
		m.AddOffsets(caller, func(code kafkatxn.Code) { done(cmp.Or(code, kafkatxn.Code(refused))) })
	})
}

// admitTxnOffsets returns 0 if the group accepts a transaction's offsets. The caller holds t.mu.
func admitTxnOffsets(
	c *api.Call, t *leaderTerm, o *offsetStore, req *kmsg.TxnOffsetCommitRequest, commits map[partition]committedOffset,
) int16 {
	protocolType, code := t.admitCommit(o, req.Group, committer{
		Identity: identity(req.MemberID, req.InstanceID), epoch: req.Generation,
		transactional: true, topicSource: topicSourceOf(&c.View),
	}, commits)
	if code != 0 {
		return code
	}
	// The transaction's commit cannot be refused later, so the size limit is checked now. The table may therefore
	// exceed the limit by the size of the staged offsets.
	growth := o.growthBy(req.Group, commits)
	if !o.canGrowBy(growth) || t.admission.checkOffsets(t, req.Group, growth) != nil ||
		!o.commit(req.Group, protocolType, nil) {
		return codeInvalidCommitOffsetSize
	}
	return 0
}

// checkTxnCommitter checks that a classic group accepts a transaction's offsets. It differs from membership.Group's
// check of an ordinary commit in two ways, as in Kafka: a producer need not name a member, and a member may commit
// before it has its new assignment.
func checkTxnCommitter(
	g *membership.Group, now time.Duration, id membership.Identity, generation int32,
) membership.Code {
	if generation < 0 && id == (membership.Identity{}) {
		return membership.OK
	}
	if code := g.CheckOffsetCommit(now, id, generation); code != membership.RebalanceInProgress {
		return code
	}
	return membership.OK
}

// canGrowBy reports whether the offsets would stay within maxTotalOffsetBytes. Commits that add no bytes always fit.
func (o *offsetStore) canGrowBy(growth int) bool {
	return growth <= 0 || o.usedBytes+growth <= maxTotalOffsetBytes
}

// growthBy returns by how much commits would change the size of the offsets.
func (o *offsetStore) growthBy(group string, commits map[partition]committedOffset) (growth int) {
	for p, next := range commits {
		growth += o.addedBytes(group, p, next)
	}
	return growth
}

// addedBytes returns by how much storing next would change the size of the offsets.
func (o *offsetStore) addedBytes(group string, p partition, next committedOffset) int {
	if was, ok := o.offsetsOf(group)[p]; ok {
		return len(next.metadata) - len(was.metadata)
	}
	return rowSize(group, next.metadata)
}

// EndTransaction ends the transaction with the given transactional id, and returns Kafka's error code. The function end
// must commit or abort the transaction. It gets a callback that applies the transaction's committed offsets to the
// groups.
func (co *Coordinator) EndTransaction(
	c *api.Call, id string, end func(m *kafkatxn.Machine, to kafkatxn.OffsetWriteHook, done func(kafkatxn.Code)),
) int16 {
	t, code := co.servingTerm(c)
	if code != 0 {
		return code
	}
	return c.RunTxnRequest(id, func(done func(kafkatxn.Code)) (code int16) {
		failed := t.withOffsets(func(o *offsetStore) {
			code = c.WithTxnCoordinator(func(m *kafkatxn.Machine) { end(m, o.applyTransactionRows, done) })
		})
		return cmp.Or(failed, code)
	})
}

// applyTransactionRows applies, in memory, offset rows that the transaction coordinator is about to write. The
// coordinator calls the returned function with the write's result.
func (o *offsetStore) applyTransactionRows(rows []kafkatxn.Row) (stored func(error)) {
	for _, row := range rows {
		d, err := decodeRow(coord.Row(row))
		if err != nil {
			o.failed.Store(true) // the table is then loaded again, which reports the corrupt row
			break
		}
		g := o.ensureGroup(d.group, time.Time{})
		o.markActive(d.group, "")
		o.usedBytes += o.addedBytes(d.group, d.partition, d.offset)
		g.partitions[d.partition] = d.offset
	}
	o.lastWriteDone, stored = o.beginWrite()
	return stored
}

// stagedOffsetKeys returns the keys of a group's offsets that undecided transactions have staged. The caller holds the
// lock leaderTerm.mu.
func stagedOffsetKeys(c *api.Call, group string) (keys map[string]bool, code int16) {
	code = c.WithTxnCoordinator(func(m *kafkatxn.Machine) { keys = m.Unstable(groupKey(group)) })
	return keys, code
}

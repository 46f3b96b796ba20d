// Package transactions serves the Kafka requests about transactions. It checks grants and names, and leaves the rest to
// the leader's kafkatxn.Machine. Package groups has the parts that touch offsets.
package transactions

import (
	"cmp"
	"math/rand/v2"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/headroom"
	"github.com/mortarmq/mortarmq/internal/kafkatxn"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/groups"
)

// Kafka's error codes for transactions, beside those of packages api and kafkatxn.
const (
	codeLoadInProgress        int16 = 14
	codeOperationNotAttempted int16 = 55
	codeTxnIDNotFound         int16 = 105
	codeInvalidRegexp         int16 = 128
)

// firstEndTxnRaisingEpoch is the first version of EndTxn that raises the producer's epoch.
const firstEndTxnRaisingEpoch = 5

// Routes returns the handlers of the transaction requests.
func Routes(offsets *groups.Coordinator, gate *headroom.Gate) []api.Route {
	memory := gate.Open("reuse transactional ids")
	return []api.Route{
		api.NewRoute(0, 5, func(c *api.Call, req *kmsg.InitProducerIDRequest) kmsg.Response {
			return initProducerID(c, req, memory)
		}),
		api.NewRoute(0, 3, addPartitions), api.NewRoute(0, 4, addOffsets),
		api.NewRoute(0, 5, offsets.TxnOffsetCommit),
		api.NewRoute(0, firstEndTxnRaisingEpoch, func(c *api.Call, req *kmsg.EndTxnRequest) kmsg.Response {
			return endTxn(c, req, offsets)
		}),
		api.NewRoute(0, 2, listTransactions), api.NewRoute(0, 0, describeTransactions),
		api.NewRoute(0, 0, describeProducers), api.NewRoute(1, 1, writeTxnMarkers),
	}
}

// runRequest submits a request to the transaction coordinator and waits for its result.
func runRequest(c *api.Call, id string, f func(m *kafkatxn.Machine, done func(kafkatxn.Code))) int16 {
	return c.RunTxnRequest(id, func(done func(kafkatxn.Code)) int16 {
		return c.WithTxnCoordinator(func(m *kafkatxn.Machine) { f(m, done) })
	})
}

// fencedCodeForVersion returns code, but replaces PRODUCER_FENCED if the request's version is too old to define it. The
// parameter since is the first version that does.
func fencedCodeForVersion(code, version, since int16) int16 {
	if version < since {
		return api.DowngradeFencedCode(code)
	}
	return code
}

// initProducerID serves InitProducerId. Without a transactional id it stores nothing and returns a random producer id.
// Such a producer gets a new id even if it asks only for a new epoch, as it would from Kafka.
func initProducerID(c *api.Call, req *kmsg.InitProducerIDRequest, memory *headroom.Account) kmsg.Response {
	resp := kmsg.NewPtrInitProducerIDResponse()
	if req.TransactionalID == nil || *req.TransactionalID == "" {
		resp.ProducerID = rand.Int64()
		return resp
	}
	caller := c.TransactionCaller(*req.TransactionalID, req.ProducerID, req.ProducerEpoch)
	timeout := time.Duration(req.TransactionTimeoutMillis) * time.Millisecond
	var given kafkatxn.Producer // valid only if code is 0
	code := c.AuthorizeTransaction(caller)
	if code == 0 && (!utf8.ValidString(caller.ID) || strings.ContainsFunc(caller.ID, unicode.IsControl)) {
		code = api.ErrInvalidRequest
	}
	if code == 0 {
		code = runRequest(c, caller.ID, func(m *kafkatxn.Machine, done func(kafkatxn.Code)) {
			if !admitID(memory, m, caller.ID) {
				done(kafkatxn.OverLimit)
				return
			}
			m.Init(caller, timeout, rand.Int64(), func(p kafkatxn.Producer, code kafkatxn.Code) {
				given = p
				done(code)
			})
		})
	}
	resp.ErrorCode, resp.ProducerID, resp.ProducerEpoch = fencedCodeForVersion(code, req.Version, 4), -1, -1
	if code == 0 {
		resp.ProducerID, resp.ProducerEpoch = given.ID, given.Epoch
	}
	return resp
}

// locatePartition returns the partition of t with the given index, or an error code. The parameter code is the error
// from looking up the topic. If it is not 0, locatePartition returns it.
func locatePartition(t *port.Topic, code int16, index int32) (kafkatxn.Partition, int16) {
	switch {
	case code != 0:
		return kafkatxn.Partition{}, code
	case index < 0 || index >= api.TotalPartitionCount(t):
		return kafkatxn.Partition{}, api.ErrUnknownTopicOrPartition
	}
	return kafkatxn.Partition{Topic: t.ID, Partition: uint16(index), Incarnation: t.Incarnation}, 0
}

// addPartitions serves AddPartitionsToTxn. If any partition is unknown or the caller has no grant for it, none is
// added.
//
// Transactions cannot write to spread topics, but librdkafka treats an error in this response as fatal. A partition of
// a spread topic is therefore reported as added, although it only begins the transaction. Produce then refuses its
// batches, after which clients abort the transaction and continue.
func addPartitions(c *api.Call, req *kmsg.AddPartitionsToTxnRequest) kmsg.Response {
	resp := kmsg.NewPtrAddPartitionsToTxnResponse()
	caller := c.TransactionCaller(req.TransactionalID, req.ProducerID, req.ProducerEpoch)
	refused := cmp.Or(c.AuthorizeTransaction(caller), c.CheckIsCoordinator())
	var partitions []kafkatxn.Partition
	var result int16
	spread := false
	for _, rt := range req.Topics {
		topic, missing := c.Topic(rt.Topic)
		if refused == 0 && !c.May(access.Need{Action: access.Publish, Topic: rt.Topic}) {
			missing = api.ErrTopicAuthorizationFailed
		}
		out := make([]kmsg.AddPartitionsToTxnResponseTopicPartition, len(rt.Partitions))
		for i, index := range rt.Partitions {
			p, code := locatePartition(topic, cmp.Or(refused, missing), index)
			if code == 0 && topic.Settings.Import.Copying() {
				code = api.ErrUnknownTopicOrPartition // here clients retry this code, but not NOT_ENOUGH_REPLICAS
			}
			out[i].Partition, out[i].ErrorCode = index, code
			if code != 0 {
				result = codeOperationNotAttempted
			}
			if code == 0 && topic.Route != nil {
				spread = true
			} else {
				partitions = append(partitions, p)
			}
		}
		resp.Topics = append(resp.Topics, kmsg.AddPartitionsToTxnResponseTopic{Topic: rt.Topic, Partitions: out})
	}
	if result == 0 && len(partitions) > 0 {
		result = runRequest(c, caller.ID, func(m *kafkatxn.Machine, done func(kafkatxn.Code)) {
			m.AddPartitions(caller, partitions, done)
		})
	} else if result == 0 && spread {
		result = runRequest(c, caller.ID, func(m *kafkatxn.Machine, done func(kafkatxn.Code)) { m.AddOffsets(caller, done) })
	}
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			t.Partitions[i].ErrorCode = cmp.Or(t.Partitions[i].ErrorCode, fencedCodeForVersion(result, req.Version, 2))
		}
	}
	return resp
}

func addOffsets(c *api.Call, req *kmsg.AddOffsetsToTxnRequest) kmsg.Response {
	caller := c.TransactionCaller(req.TransactionalID, req.ProducerID, req.ProducerEpoch)
	code := c.AuthorizeTransaction(caller)
	if code == 0 && !c.May(access.Need{Action: access.UseGroup, Group: req.Group}) {
		code = api.ErrGroupAuthorizationFailed
	}
	if code == 0 {
		code = runRequest(c, caller.ID, func(m *kafkatxn.Machine, done func(kafkatxn.Code)) { m.AddOffsets(caller, done) })
	}
	return &kmsg.AddOffsetsToTxnResponse{ErrorCode: fencedCodeForVersion(code, req.Version, 2)}
}

func endTxn(c *api.Call, req *kmsg.EndTxnRequest, offsets *groups.Coordinator) kmsg.Response {
	caller := c.TransactionCaller(req.TransactionalID, req.ProducerID, req.ProducerEpoch)
	code := c.AuthorizeTransaction(caller)
	next := kafkatxn.NoProducer // valid only if code is 0
	if code == 0 {
		end := func(m *kafkatxn.Machine, to kafkatxn.OffsetWriteHook, done func(kafkatxn.Code)) {
			if req.Version < firstEndTxnRaisingEpoch {
				m.End(caller, req.Commit, to, done)
				return
			}
			m.EndV2(caller, req.Commit, rand.Int64(), to, func(p kafkatxn.Producer, code kafkatxn.Code) {
				next = p
				done(code)
			})
		}
		code = offsets.EndTransaction(c, caller.ID, end)
	}
	resp := kmsg.NewPtrEndTxnResponse()
	resp.ErrorCode = fencedCodeForVersion(code, req.Version, 2)
	if code == 0 {
		resp.ProducerID, resp.ProducerEpoch = next.ID, next.Epoch
	}
	return resp
}

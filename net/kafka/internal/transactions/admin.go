package transactions

import (
	"cmp"
	"regexp"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/kafkatxn"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

// maxPatternBytes bounds the regular expression of ListTransactions, which is matched against every id.
const maxPatternBytes = 1024

// transactionStateNames lists the transaction states that a ListTransactions filter may name. This broker never reports
// the last two.
var transactionStateNames = []string{
	"Empty", "Ongoing", "PrepareCommit", "PrepareAbort", "CompleteCommit", "CompleteAbort", "PrepareEpochFence", "Dead",
}

func listTransactions(c *api.Call, req *kmsg.ListTransactionsRequest) kmsg.Response {
	resp := kmsg.NewPtrListTransactionsResponse()
	keep, valid := newTransactionFilter(req, c.View.Clock.Now())
	if !valid {
		resp.ErrorCode = codeInvalidRegexp
		return resp
	}
	for _, state := range req.StateFilters {
		if !slices.Contains(transactionStateNames, state) {
			resp.UnknownStateFilters = append(resp.UnknownStateFilters, state)
		}
	}
	if api.IsKnownNonCoordinator(&c.View) {
		return resp // clients ask every node and merge the lists
	}
	var all []kafkatxn.Description
	if c.WithTxnCoordinator(func(m *kafkatxn.Machine) { all = m.List(nil) }) != 0 {
		resp.ErrorCode = codeLoadInProgress // the only code on which clients repeat this request
		return resp
	}
	slices.SortFunc(all, func(a, b kafkatxn.Description) int { return cmp.Compare(a.ID, b.ID) })
	caller := c.TransactionCaller("", -1, -1)
	for _, d := range all {
		granted := caller.Admin || c.Session.Allowed(access.Need{Action: access.UseTransactionalID, Group: d.ID})
		if granted && caller.MayUse(d) && keep(d) {
			resp.TransactionStates = append(resp.TransactionStates, kmsg.ListTransactionsResponseTransactionState{
				TransactionalID: d.ID, ProducerID: d.Producer.ID, TransactionState: d.State.String(),
			})
		}
	}
	return resp
}

func newTransactionFilter(
	req *kmsg.ListTransactionsRequest, now time.Time,
) (keep func(kafkatxn.Description) bool, valid bool) {
	var pattern *regexp.Regexp
	if text := req.TransactionalIDPattern; text != nil && *text != "" {
		if len(*text) > maxPatternBytes {
			return nil, false
		}
		var err error
		if pattern, err = regexp.Compile(*text); err != nil {
			return nil, false
		}
		pattern.Longest()
	}
	states := slices.Sorted(slices.Values(req.StateFilters))
	producers := slices.Sorted(slices.Values(req.ProducerIDFilters))
	nowMs, longerMs := now.UnixMilli(), req.DurationFilterMillis
	return func(d kafkatxn.Description) bool {
		return matchesFilter(states, d.State.String()) && matchesFilter(producers, d.Producer.ID) &&
			(longerMs < 0 || (d.State == kafkatxn.Ongoing && nowMs-int64(d.StartedMs) > longerMs)) &&
			(pattern == nil || pattern.FindString(d.ID) == d.ID)
	}, true
}

// matchesFilter reports whether the sorted filter contains v. An empty filter matches everything.
func matchesFilter[T cmp.Ordered](filter []T, v T) bool {
	_, found := slices.BinarySearch(filter, v)
	return found || len(filter) == 0
}

// describeTransactions serves DescribeTransactions. It describes a repeated id only once, so that a request cannot
// inflate the response.
func describeTransactions(c *api.Call, req *kmsg.DescribeTransactionsRequest) kmsg.Response {
	resp, seen := kmsg.NewPtrDescribeTransactionsResponse(), map[string]bool{}
	for _, id := range req.TransactionalIDs {
		if !seen[id] {
			seen[id] = true
			resp.TransactionStates = append(resp.TransactionStates, describeTransaction(c, id))
		}
	}
	return resp
}

func describeTransaction(c *api.Call, id string) kmsg.DescribeTransactionsResponseTransactionState {
	var d kafkatxn.Description
	var partitions []kafkatxn.Partition
	var found bool
	caller := c.TransactionCaller(id, -1, -1)
	code := c.AuthorizeTransaction(caller)
	if code == 0 {
		code = c.WithTxnCoordinator(func(m *kafkatxn.Machine) { d, partitions, found = m.Describe(id) })
	}
	out := kmsg.DescribeTransactionsResponseTransactionState{TransactionalID: id}
	switch {
	case code != 0:
		out.ErrorCode = code
	case id == "":
		out.ErrorCode = api.ErrInvalidRequest
	case !found:
		out.ErrorCode = codeTxnIDNotFound
	case !caller.MayUse(d):
		out.ErrorCode = c.DenyOtherUsersTxnID(id)
	default:
		out.State, out.TimeoutMillis = d.State.String(), int32(d.Timeout.Milliseconds())
		out.StartTimestamp = cmp.Or(int64(d.StartedMs), -1)
		out.ProducerID, out.ProducerEpoch = d.Producer.ID, d.Producer.Epoch
		out.Topics = visibleTopics(c, partitions)
	}
	return out
}

// visibleTopics groups sorted partitions by topic, without the topics that are deleted or hidden from the caller.
func visibleTopics(
	c *api.Call, partitions []kafkatxn.Partition,
) (topics []kmsg.DescribeTransactionsResponseTransactionStateTopic) {
	for _, p := range partitions {
		t, ok := c.View.Registry.Topic(p.Topic)
		if !ok || t.Incarnation != p.Incarnation || !c.SeesTopic(t.Name) {
			continue
		}
		if len(topics) == 0 || topics[len(topics)-1].Topic != t.Name {
			topics = append(topics, kmsg.DescribeTransactionsResponseTransactionStateTopic{Topic: t.Name})
		}
		last := &topics[len(topics)-1]
		last.Partitions = append(last.Partitions, int32(p.Partition))
	}
	return topics
}

type activeProducer = kmsg.DescribeProducersResponseTopicPartitionActiveProducer

// describeProducers lists the producers that have an open transaction in a partition. A repeated partition gets an
// empty list.
func describeProducers(c *api.Call, req *kmsg.DescribeProducersRequest) kmsg.Response {
	var writers map[kafkatxn.Partition][]kafkatxn.Writer
	var refused int16
	if c.WithTxnCoordinator(func(m *kafkatxn.Machine) { writers = m.Writers() }) != 0 {
		refused = api.ErrNotLeaderOrFollower
	}
	resp := kmsg.NewPtrDescribeProducersResponse()
	for _, rt := range req.Topics {
		topic, missing := c.Topic(rt.Topic)
		if topic == nil || topic.Route == nil { // a spread topic has no transactions, so any node can answer for it
			missing = cmp.Or(refused, missing)
		}
		if !c.MayDescribe(rt.Topic) {
			missing = api.ErrTopicAuthorizationFailed
		}
		out := make([]kmsg.DescribeProducersResponseTopicPartition, len(rt.Partitions))
		for i, index := range rt.Partitions {
			p, code := locatePartition(topic, missing, index)
			out[i].Partition, out[i].ErrorCode = index, code
			if code != 0 {
				continue
			}
			for _, w := range writers[p] {
				out[i].ActiveProducers = append(out[i].ActiveProducers, activeProducer{
					ProducerID: w.Producer.ID, ProducerEpoch: int32(w.Producer.Epoch), LastSequence: -1,
					LastTimestamp: int64(w.StartedMs), CoordinatorEpoch: int32(c.View.Epoch),
					CurrentTxnStartOffset: int64(w.First) - 1,
				})
			}
			delete(writers, p)
		}
		resp.Topics = append(resp.Topics, kmsg.DescribeProducersResponseTopic{Topic: rt.Topic, Partitions: out})
	}
	return resp
}

// writeTxnMarkers serves WriteTxnMarkers, which the tool "kafka-transactions abort" sends. Kafka would abort the
// transaction only in the named partitions. This broker aborts the whole transaction, as if it had timed out.
func writeTxnMarkers(c *api.Call, req *kmsg.WriteTxnMarkersRequest) kmsg.Response {
	var writers map[kafkatxn.Partition][]kafkatxn.Writer
	var refused int16
	if !c.May(access.Need{Action: access.ManageCluster}) {
		refused = api.ErrClusterAuthorizationFailed
	} else if c.WithTxnCoordinator(func(m *kafkatxn.Machine) { writers = m.Writers() }) != 0 {
		refused = api.ErrNotLeaderOrFollower
	}
	resp, results := kmsg.NewPtrWriteTxnMarkersResponse(), map[string]int16{} // by transactional id
	for _, marker := range req.Markers {
		producer := kafkatxn.Producer{ID: marker.ProducerID, Epoch: marker.ProducerEpoch}
		abortIn := func(p kafkatxn.Partition) int16 {
			i := slices.IndexFunc(writers[p], func(w kafkatxn.Writer) bool { return w.Producer == producer })
			if marker.Committed || i < 0 {
				return int16(kafkatxn.InvalidState)
			}
			id := writers[p][i].ID
			if _, tried := results[id]; !tried {
				results[id] = abortTransaction(c, id, producer)
			}
			return results[id]
		}
		out := kmsg.WriteTxnMarkersResponseMarker{ProducerID: marker.ProducerID}
		for _, rt := range marker.Topics {
			topic, missing := c.Topic(rt.Topic)
			partitions := make([]kmsg.WriteTxnMarkersResponseMarkerTopicPartition, len(rt.Partitions))
			for i, index := range rt.Partitions {
				p, code := locatePartition(topic, cmp.Or(refused, missing), index)
				if code == 0 {
					code = abortIn(p)
				}
				partitions[i].Partition, partitions[i].ErrorCode = index, code
			}
			out.Topics = append(out.Topics, kmsg.WriteTxnMarkersResponseMarkerTopic{
				Topic: rt.Topic, Partitions: partitions,
			})
		}
		resp.Markers = append(resp.Markers, out)
	}
	return resp
}

func abortTransaction(c *api.Call, id string, p kafkatxn.Producer) int16 {
	caller := c.TransactionCaller(id, p.ID, p.Epoch)
	code := runRequest(c, id, func(m *kafkatxn.Machine, done func(kafkatxn.Code)) { m.Abort(caller, done) })
	switch code {
	case 0:
		c.Session.Changed(access.Change{Op: "transaction.abort", Group: id, Detail: "protocol=kafka"})
	case api.ErrNotCoordinator, api.ErrCoordinatorNotAvailable:
		return api.ErrNotLeaderOrFollower
	}
	return api.DowngradeFencedCode(code)
}

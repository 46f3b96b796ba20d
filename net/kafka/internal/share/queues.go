package share

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// newQueueRetryDelay is the retry delay of a work queue that a share group creates. It is short because Kafka's
	// users expect a released record to be delivered again at once.
	newQueueRetryDelay = 10 * time.Millisecond
	// consoleGroup is the default group of Kafka's console consumer. Its work queues are deleted after being idle for
	// consoleQueueIdleExpiry. Otherwise a queue that somebody created only to look at a topic would hold back that
	// topic's retention forever.
	consoleGroup           = "console-share-consumer"
	consoleQueueIdleExpiry = time.Hour
)

// queueAdmin changes the work queues of one share group for one request. It records its changes in the audit log, but
// checks no grants.
type queueAdmin struct {
	ctx   context.Context
	call  *api.Call
	group string
	term  *leaderTerm
}

func (t *leaderTerm) newQueueAdmin(c *api.Call, group string) (queueAdmin, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(t.ctx, commitWaitTimeout)
	return queueAdmin{ctx, c, group, t}, cancel
}

// listQueues returns the work queues that q selects and whose topics Kafka clients can use, sorted by topic.
func listQueues(ctx context.Context, e *engine.Engine, q coord.Query) ([]coord.GroupStats, error) {
	stats, err := e.Stats(ctx, coord.Query{Groups: true, Topic: q.Topic, Group: q.Group, Unsettled: q.Unsettled})
	if err != nil {
		return nil, err
	}
	registry := e.View().Registry
	list := slices.DeleteFunc(slices.Clone(stats.Coord.Groups), func(g coord.GroupStats) bool {
		return !g.Settings.Shared || g.State == "deleting" || !api.ValidTopic(g.Topic) || registry.Spread(g.Topic)
	})
	slices.SortFunc(list, func(a, b coord.GroupStats) int { return strings.Compare(a.Topic, b.Topic) })
	return list, nil
}

func (q queueAdmin) list(unsettled bool) ([]coord.GroupStats, refusal) {
	list, err := listQueues(q.ctx, q.call.View.Engine, coord.Query{Group: q.group, Unsettled: unsettled})
	return list, q.refusalFor(err)
}

func (q queueAdmin) sendDeclare(topic string, m protocol.Declare) ([]byte, error) {
	if err := q.ctx.Err(); err != nil {
		return nil, err
	}
	m.Topic, m.Group, m.Flags = []byte(topic), []byte(q.group), m.Flags|protocol.DeclareFlagGroup
	return q.call.View.Engine.DeclareForKafka(q.ctx, &m)
}

// commitChange commits a change to a work queue, and records it in the audit log unless it has certainly failed.
func (q queueAdmin) commitChange(op, topic, detail string, m protocol.Declare) error {
	_, err := q.sendDeclare(topic, m)
	record := access.Change{Op: op, Topic: topic, Group: q.group, Detail: detail}
	switch code, refused := protocol.CodeOf(err); {
	case err == nil:
	case !refused:
		record.Unconfirmed = "timeout"
	case code == protocol.CodeMetadataReadOnly || code >= protocol.CodeQuorumLost:
		record.Unconfirmed = code.Name()
	default:
		return err
	}
	q.call.Session.Changed(record)
	return err
}

var errNotWorkQueue = errors.New("is not a work queue: use another group id, or delete that group")

// refusalFor translates an error into the refusal of a request to the group coordinator. Errors without a case of their
// own become COORDINATOR_NOT_AVAILABLE, which clients retry.
func (q queueAdmin) refusalFor(err error) refusal {
	code := api.ErrCoordinatorNotAvailable
	switch {
	case err == nil:
		return refusal{}
	case errors.Is(err, errNotWorkQueue):
		code = codeGroupIDNotFound
	case errors.Is(err, protocol.CodeQuotaExceeded), errors.Is(err, protocol.CodeGroupAssignmentLimit):
		code = codeGroupMaxSizeReached
	case !q.call.Broker.View().Writable:
		code = api.ErrNotCoordinator
	}
	return refuse(code, "%v", err)
}

// settings returns a work queue's settings. The error is protocol.CodeUnknownGroup if it does not exist.
func (q queueAdmin) settings(topic string) (s metadata.GroupSettings, err error) {
	var result protocol.DescribeResult
	payload, err := q.sendDeclare(topic, protocol.Declare{
		Flags: protocol.DeclareFlagLookup | protocol.DeclareFlagDescribe,
	})
	if err == nil {
		err = result.Decode(payload)
	}
	if err == nil {
		s, err = metadata.ParseGroupSettings(result.Settings)
	}
	if err == nil && !s.Shared {
		err = fmt.Errorf("consumer group %q of topic %q %w", q.group, topic, errNotWorkQueue)
	}
	return s, err
}

// maxAttempts returns how many attempts a work queue with the settings s gives a record, or 0 if that is unknown.
func (q queueAdmin) maxAttempts(topic string, s *metadata.GroupSettings) int {
	if n := s.Attempts(int(q.term.defaultMaxAttempts.Load())); n > 0 {
		return n
	}
	// The queue uses the broker's default, which the statistics report.
	list, err := listQueues(q.ctx, q.term.engine, coord.Query{Topic: topic, Group: q.group})
	if err != nil || len(list) == 0 {
		return 0
	}
	n := list[0].Settings.MaxAttempts
	if after, err := q.settings(topic); err == nil && after.Equal(s) { // after a change, n may not be the default
		q.term.defaultMaxAttempts.Store(int64(n))
	}
	return n
}

// ensureQueue creates a missing work queue, and returns the queue's settings. The caller holds the group's lock.
//
// If the group starts at a time in the past, the queue is created at the oldest message and then reset to that time. A
// failure between the two steps therefore skips no message.
func (q queueAdmin) ensureQueue(topic string, set configs) (metadata.GroupSettings, error) {
	s, err := q.settings(topic)
	if !errors.Is(err, protocol.CodeUnknownGroup) {
		return s, err
	}
	s = metadata.GroupSettings{
		Shared: true, MaxAttempts: uint16(set.intValue(configDeliveryLimit)), Lease: set.duration(configLockDuration),
		Retry: metadata.RetryList, Delays: []time.Duration{newQueueRetryDelay},
	}
	if q.group == consoleGroup {
		s.IdleExpiry = consoleQueueIdleExpiry
	}
	m := protocol.Declare{Flags: protocol.DeclareFlagSettings, Settings: s.AppendJSON(nil)}
	if set.get(configOffsetReset) == resetLatest {
		m.StartPolicy = protocol.StartLatest
	}
	err = q.commitChange("group.create", topic, string(m.Settings), m)
	if age, ok := parseResetAge(set.get(configOffsetReset)); ok && err == nil {
		from := uint64(max(q.call.View.Clock.Now().Add(-age).UnixMilli(), 0))
		err = q.reset(topic, fmt.Sprint("time_ms=", from),
			protocol.Reset{To: protocol.ResetTime, Value: from, Partition: protocol.AnyPartition})
	}
	return s, err
}

func (q queueAdmin) reset(topic, detail string, to protocol.Reset) error {
	return q.commitChange("group.reset", topic, detail, protocol.Declare{Flags: protocol.DeclareFlagReset, Reset: to})
}

// seek moves the work queue in one partition to offset, or to the nearest offset that the partition has.
func (q queueAdmin) seek(topic string, partition uint16, offset int64) error {
	return q.reset(topic, fmt.Sprintf("partition=%d offset=%d", partition, offset),
		protocol.Reset{To: protocol.ResetSequence, Value: uint64(offset) + 1, Partition: partition})
}

func (q queueAdmin) update(topic string, patch []byte) error {
	const merge = protocol.DeclareFlagSettings | protocol.DeclareFlagUpdate | protocol.DeclareFlagMerge
	return q.commitChange("group.update", topic, string(patch), protocol.Declare{Flags: merge, Settings: patch})
}

func (q queueAdmin) delete(topic string) error {
	return q.commitChange("group.delete", topic, "", protocol.Declare{Flags: protocol.DeclareFlagDelete})
}

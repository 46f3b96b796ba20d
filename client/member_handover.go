package client

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// ErrPartitionRevoked is the context.Cause of a Handler's context that was cancelled because its partition moves to
// another member. Either the handler outlasted the group's handover_ms (3 to 4 s if that is not set), or the consumer
// lost its membership.
var ErrPartitionRevoked = errors.New("client: the partition was revoked")

// cancelGraceTicks is how long cancelled handlers have to return after handover_ms has passed. The broker allows 5 s.
const cancelGraceTicks = 2

// handover tracks the deadline for giving up a partition after a REVOKE. It is kept across connections, because the
// broker's deadline keeps running too.
type handover struct {
	noticeID           uint64
	startedAt          time.Time
	timeLimit          time.Duration // the group's handover_ms; 0: not set, or not known yet
	deadlinePassed     bool
	leftWorkUnfinished bool // messages were unfinished when the deadline passed
}

// result returns the result for the CONTROL_ACK, which tells the broker whether the handover timed out. The partition
// moves either way.
func (h *handover) result() protocol.ControlResult {
	if h.leftWorkUnfinished {
		return protocol.ControlError
	}
	return protocol.ControlOK
}

// handoverTracker enforces the deadlines of a member's handovers. The member's lock guards it.
type handoverTracker struct {
	log               *slog.Logger
	stats             ConsumerStats
	fetchingTimeLimit bool // fetchHandoverLimit is running
}

// enforceDeadline cancels the partition's handlers once their time is up, and reports whether to confirm the REVOKE
// now.
func (hs *handoverTracker) enforceDeadline(part *assignedPartition, tick uint64) (late bool) {
	switch h := &part.handover; {
	case h.deadlinePassed:
	case h.timeLimit > 0 && time.Since(h.startedAt) < h.timeLimit:
		return false
	case h.timeLimit > 0:
		part.revokeDeadlineTick = tick + cancelGraceTicks
		hs.expire(part)
	case tick >= part.revokeDeadlineTick:
		hs.expire(part)
	}
	return tick >= part.revokeDeadlineTick
}

func (hs *handoverTracker) expire(part *assignedPartition) {
	h := &part.handover
	h.deadlinePassed, h.leftWorkUnfinished = true, part.hasUnfinishedWork()
	if !h.leftWorkUnfinished {
		return
	}
	hs.stats.HandoverTimeouts++
	cancelled := hs.cancelHandlers(part)
	hs.log.Warn("partition handover timed out; unfinished messages will be redelivered. "+
		"Raise the group's handover_ms to wait longer", "partition", part.globalID,
		"waited", time.Since(h.startedAt).Round(time.Millisecond), "handlers_cancelled", cancelled)
}

// cancelHandlers cancels the handlers that are running on the partition and returns their number.
func (hs *handoverTracker) cancelHandlers(part *assignedPartition) (n uint64) {
	part.dropEndedScopes()
	if n = part.runningHandlerCount(); n == 0 || len(part.handlerScopes) == 0 {
		return 0
	}
	for _, s := range part.handlerScopes {
		s.cancel(ErrPartitionRevoked)
	}
	part.handlerScopes = nil
	hs.stats.HandlersCancelled += n
	return n
}

// beginHandover sets the deadline for part.pendingRevoke. handover_ms can change at any time, so it is fetched whenever
// there is work to wait for.
func (mb *member) beginHandover(part *assignedPartition) {
	part.revokeDeadlineTick = mb.connectedTicks + revokeTimeoutTicks
	if id := part.pendingRevoke.NoticeID; part.handover.noticeID != id {
		part.handover = handover{noticeID: id, startedAt: time.Now()}
	}
	if part.hasUnfinishedWork() && part.handover.timeLimit == 0 && !mb.handovers.fetchingTimeLimit {
		mb.handovers.fetchingTimeLimit = true
		go mb.fetchHandoverLimit()
	}
}

// fetchHandoverLimit reads the group's handover_ms and applies it to the handovers in progress. If that fails they keep
// the default timing, which meets the broker's deadline.
func (mb *member) fetchHandoverLimit() {
	limit, err := mb.client.queryHandoverLimit(mb.handlersCtx, mb.topic.Name, mb.consumerGroup)
	mb.mu.Lock()
	defer mb.mu.Unlock()
	mb.handovers.fetchingTimeLimit = false
	if err != nil {
		if !mb.sub.closing && !errors.Is(err, ErrClosed) {
			mb.log.Warn("cannot read the group's handover_ms; using the default",
				"error", err)
		}
		return
	}
	for _, part := range mb.partitionsByID {
		if part.pendingRevoke != nil && part.handover.timeLimit == 0 {
			part.handover.timeLimit = limit
		}
	}
}

// queryHandoverLimit returns a group's handover_ms, or 0 if it is not set.
func (c *Client) queryHandoverLimit(ctx context.Context, topic, group string) (time.Duration, error) {
	described, err := c.localGroupSettings(ctx, topic, group)
	if err != nil {
		return 0, err
	}
	var settings struct {
		HandoverMs uint32 `json:"handover_ms"`
	}
	err = json.Unmarshal(described, &settings)
	return time.Duration(settings.HandoverMs) * time.Millisecond, err
}

// localGroupSettings returns the settings that a group has in the Client's replica group, as a JSON object.
func (c *Client) localGroupSettings(ctx context.Context, topic, group string) ([]byte, error) {
	m := protocol.Declare{Topic: []byte(topic), Group: []byte(group),
		Flags: protocol.DeclareFlagGroup | protocol.DeclareFlagLookup | protocol.DeclareFlagDescribe}
	result, err := c.link.Call(ctx, m.AppendFrame(nil))
	if err != nil {
		return nil, err
	}
	var r protocol.DescribeResult
	err = r.Decode(result)
	return r.Settings, err
}

// cancelOrphanedHandlers cancels the handlers of a member that is no longer in the group, because others already have
// its partitions. In a broadcast group nobody takes over, so the handlers may finish.
func (mb *member) cancelOrphanedHandlers() {
	if mb.sub.memberID != 0 || mb.opts.Broadcast {
		return
	}
	for _, part := range mb.partitionsByID {
		if n := mb.handovers.cancelHandlers(part); n > 0 {
			mb.log.Warn("group membership lost; cancelling running handlers",
				"partition", part.globalID, "handlers_cancelled", n)
		}
	}
}

// handlerScope is the context that the handlers of one Run share on one partition, to avoid allocating one per message.
type handlerScope struct {
	parent, ctx context.Context
	cancel      context.CancelCauseFunc
}

// handlerContext returns the context for a handler of the partition. The argument run is its parent context.
func (mb *member) handlerContext(run context.Context, part *assignedPartition) context.Context {
	mb.mu.Lock()
	defer mb.mu.Unlock()
	for _, s := range part.handlerScopes {
		if s.parent == run {
			return s.ctx
		}
	}
	part.dropEndedScopes()
	ctx, cancel := context.WithCancelCause(run)
	part.handlerScopes = append(part.handlerScopes, handlerScope{run, ctx, cancel})
	return ctx
}

func (part *assignedPartition) dropEndedScopes() {
	part.handlerScopes = slices.DeleteFunc(part.handlerScopes, func(s handlerScope) bool { return s.ctx.Err() != nil })
}

// failedByRevocation reports whether a handler failed after its context was cancelled for a revocation. Such a failure
// is not the message's fault. Any error except ErrReject counts, because database drivers and child processes report
// cancellation with errors of their own.
func failedByRevocation(ctx context.Context, err error) bool {
	return err != nil && !errors.Is(err, ErrReject) && errors.Is(context.Cause(ctx), ErrPartitionRevoked)
}

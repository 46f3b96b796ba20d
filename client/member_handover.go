package client

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// ErrPartitionRevoked is the context.Cause of a Handler's context that was cancelled because its partition moves to
// another member. Either the handler outlasted the group's handover_ms (3 to 4 s if that is not set), or the consumer
// lost its membership.
var ErrPartitionRevoked = errors.New("client: the partition was revoked")

// cancelTicks is how long cancelled handlers have to return after handover_ms. The broker allows 5 s.
const cancelTicks = 2

// handover is the timing of one REVOKE. It outlives a connection, because the broker's deadline does.
type handover struct {
	notice   uint64
	since    time.Time
	limit    time.Duration // the group's handover_ms; 0: not set, or not known yet
	expired  bool
	timedOut bool // messages were unfinished when it expired
}

// result tells the broker whether the handover timed out. The partition moves either way.
func (h *handover) result() protocol.ControlResult {
	if h.timedOut {
		return protocol.ControlError
	}
	return protocol.ControlOK
}

// beginHandover starts the clock for part.revoke. handover_ms can change at any time, so it is fetched whenever there
// is work to wait for.
func (mb *member) beginHandover(part *assigned) {
	part.revokeBy = mb.tick + revokeTicks
	if id := part.revoke.NoticeID; part.handover.notice != id {
		part.handover = handover{notice: id, since: time.Now()}
	}
	if part.unfinished() && part.handover.limit == 0 && !mb.fetchingHandover {
		mb.fetchingHandover = true
		go mb.fetchHandover()
	}
}

// fetchHandover applies the group's handover_ms to the handovers in progress. Without a response they keep the default
// timing, which is within the deadline of every broker.
func (mb *member) fetchHandover() {
	limit, err := mb.client.handoverLimit(mb.abandoned, mb.topic.Name, mb.group)
	mb.mu.Lock()
	defer mb.mu.Unlock()
	mb.fetchingHandover = false
	if err != nil {
		if !mb.closing && !errors.Is(err, ErrClosed) {
			mb.log.Warn("cannot read the group's handover_ms; using the default",
				"topic", mb.topic.Name, "group", mb.group, "error", err)
		}
		return
	}
	for _, part := range mb.parts {
		if part.revoke != nil && part.handover.limit == 0 {
			part.handover.limit = limit
		}
	}
}

// handoverLimit returns a group's handover_ms, or 0. It uses the control connection: a broker that predates the setting
// closes the connection that asks, which on the member's own would fail every message in flight.
func (c *Client) handoverLimit(ctx context.Context, topic, group string) (time.Duration, error) {
	described, err := c.groupSettings(ctx, topic, group)
	if errors.Is(err, protocol.CodeMalformedPayload) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	var settings struct {
		HandoverMs uint32 `json:"handover_ms"`
	}
	err = json.Unmarshal(described, &settings)
	return time.Duration(settings.HandoverMs) * time.Millisecond, err
}

// groupSettings returns the settings that a group has in the Client's replica group, as a JSON object.
func (c *Client) groupSettings(ctx context.Context, topic, group string) ([]byte, error) {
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

// checkHandover cancels the partition's handlers once their time is up, and reports whether to confirm the REVOKE now.
func (mb *member) checkHandover(part *assigned) (late bool) {
	switch h := &part.handover; {
	case h.expired:
	case h.limit > 0 && time.Since(h.since) < h.limit:
		return false
	case h.limit > 0:
		part.revokeBy = mb.tick + cancelTicks
		mb.expireHandover(part)
	case mb.tick >= part.revokeBy:
		mb.expireHandover(part)
	}
	return mb.tick >= part.revokeBy
}

func (mb *member) expireHandover(part *assigned) {
	h := &part.handover
	h.expired, h.timedOut = true, part.unfinished()
	if !h.timedOut {
		return
	}
	mb.stats.HandoverTimeouts++
	cancelled := mb.cancelHandlers(part)
	mb.log.Warn("partition handover timed out; unfinished messages will be redelivered. "+
		"Raise the group's handover_ms to wait longer",
		"topic", mb.topic.Name, "group", mb.group, "partition", mb.share.first+part.id,
		"waited", time.Since(h.since).Round(time.Millisecond), "handlers_cancelled", cancelled)
}

// cancelOrphans cancels the handlers of a member that is no longer in the group, because others already have its
// partitions. In a broadcast group nobody takes over, so the handlers may finish.
func (mb *member) cancelOrphans() {
	if mb.id != 0 || mb.opts.Broadcast {
		return
	}
	for _, part := range mb.parts {
		if n := mb.cancelHandlers(part); n > 0 {
			mb.log.Warn("group membership lost; cancelling running handlers",
				"topic", mb.topic.Name, "group", mb.group, "partition", mb.share.first+part.id, "handlers_cancelled", n)
		}
	}
}

// handlerScope is the context that the handlers of one Run share on one partition, to avoid allocating one per message.
type handlerScope struct {
	run, ctx context.Context
	cancel   context.CancelCauseFunc
}

// handlerContext returns the context for a handler of the partition, derived from run.
func (mb *member) handlerContext(run context.Context, part *assigned) context.Context {
	mb.mu.Lock()
	defer mb.mu.Unlock()
	for _, s := range part.scopes {
		if s.run == run {
			return s.ctx
		}
	}
	part.dropEndedScopes()
	ctx, cancel := context.WithCancelCause(run)
	part.scopes = append(part.scopes, handlerScope{run, ctx, cancel})
	return ctx
}

func (part *assigned) dropEndedScopes() {
	part.scopes = slices.DeleteFunc(part.scopes, func(s handlerScope) bool { return s.ctx.Err() != nil })
}

// cancelHandlers cancels the handlers that are running on the partition and returns their number.
func (mb *member) cancelHandlers(part *assigned) (n uint64) {
	if part.dropEndedScopes(); len(part.scopes) == 0 || !part.hasRunningHandler() {
		return 0
	}
	for i := range part.lanes {
		if part.lanes[i].at.Load() != nil {
			n++
		}
	}
	for _, s := range part.scopes {
		s.cancel(ErrPartitionRevoked)
	}
	part.scopes = nil
	mb.stats.HandlersCancelled += n
	return n
}

// interrupted reports whether a handler failed after it was cancelled for a revocation, which is not the message's
// fault. Any error but ErrReject counts, since drivers and child processes report cancellation in their own ways.
func interrupted(ctx context.Context, err error) bool {
	return err != nil && !errors.Is(err, ErrReject) && errors.Is(context.Cause(ctx), ErrPartitionRevoked)
}

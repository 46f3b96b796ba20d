package coord

import (
	"fmt"

	"github.com/mortarmq/mortarmq/engine/group"
	"github.com/mortarmq/mortarmq/engine/internal/delivery"
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/protocol"
)

// Credit windows of SUB.
const (
	// bytesPerMessage is the ratio of the default window: 2 MiB for 256 messages.
	bytesPerMessage = 8 << 10
	// maxWindowBytes is what a larger window is clamped to; the count has 16 bits on the wire.
	maxWindowBytes = 64 << 20
)

// pendingRequest is a request that is known by a reference until it is answered: a group machine's, or a DECLARE.
type pendingRequest struct {
	client Client
	req    uint64
	op     protocol.Op
	sub    *subscription // of a SUB
}

// reference names a request that may have to wait for its answer.
func (c *Coordinator) reference(p pendingRequest) uint64 {
	c.lastRef++
	c.refs[c.lastRef] = p
	return c.lastRef
}

func (c *Coordinator) handleSub(r *Request, payload []byte) {
	var m protocol.Sub
	err := m.Decode(payload)
	if err == nil {
		err = protocol.ValidateGroup(m.Group)
	}
	if t, ok := c.Registry().Topic(m.TopicID); err == nil && ok && (t.RefuseStale(r.Client, r.Req, r.Op) || c.RefuseShare(t, r.Client, r.Req, r.Op)) {
		return
	}
	if err == nil {
		err = c.subscribe(r, &m)
	}
	if err != nil {
		c.refuseErr(r.Client, r.Req, r.Op, err)
	}
}

// subscribe starts what makes a SUB a member; the answer comes with the commit. On an error it is the caller's to give.
func (c *Coordinator) subscribe(r *Request, m *protocol.Sub) error {
	if err := c.liveTopic(m.TopicID); err != nil {
		return err
	}
	if m.Flags&protocol.SubFlagRejoin != 0 && m.MemberID == 0 {
		return errNobodyToRejoin
	}
	w, err := wishOf(m)
	if err != nil {
		return err
	}
	s := c.newSub(r, m)
	if !c.open(r.Client).addSub(s) {
		return fmt.Errorf("the connection has reached the limit of %d subscriptions: %w", maxSubscriptions, protocol.CodeQuotaExceeded)
	}
	c.byHandle[s.handle] = s
	if err := c.enroll(s, w); err != nil {
		c.dropSub(s)
		return err
	}
	return nil
}

var (
	errNobodyToRejoin = fmt.Errorf("REJOIN needs a member's id: SUB without REJOIN: %w", protocol.CodeUnknownMember)
	// A member whose group was deleted while it had no connection is told so like all others, lest it make the group anew.
	errNoGroupToRejoin = fmt.Errorf("the group was deleted: SUB without REJOIN creates a new one: %w", protocol.CodeUnknownGroup)
)

// liveTopic checks that a topic is there to subscribe to.
func (c *Coordinator) liveTopic(id uint16) error {
	if err := c.servable(); err != nil {
		return err
	}
	switch t := c.meta.Topic(id); {
	case c.meta.TopicDeleted(id):
		return deletedTopic(id)
	case t == nil || t.Name == delivery.TimerTopic:
		return c.missing(fmt.Errorf("topic id %d does not exist: create the topic first (mortarmq topics create NAME): %w", id, protocol.CodeUnknownTopic))
	case c.topics.deleting[id]:
		return c.missing(deletedTopic(id))
	default:
		return nil
	}
}

// wishOf reads what a SUB says about its group. BROADCAST and SHARED are settings like the others, with flags of their own.
func wishOf(m *protocol.Sub) (*groupWish, error) {
	w := &groupWish{
		name: string(m.Group), policy: m.StartPolicy, broadcast: m.Flags&protocol.SubFlagBroadcast != 0, shared: m.Flags&protocol.SubFlagShared != 0,
	}
	if m.Flags&protocol.SubFlagSettings == 0 {
		return w, (&metadata.GroupSettings{Broadcast: w.broadcast, Shared: w.shared}).Validate()
	}
	return w, w.parseSettings(m.Settings)
}

// checkShared checks that a SUB has the SHARED flag exactly if its group is shared, or would be created so. g is nil for a new group.
func (w *groupWish) checkShared(g *metadata.Group) error {
	shared := w.shared || w.settings != nil && w.settings.Shared
	if g != nil {
		shared = g.Settings.Shared
	}
	switch {
	case shared == w.shared:
		return nil
	case shared:
		return fmt.Errorf("group %.64q is a shared group, which needs protocol version 2 and the SHARED flag: upgrade the client or use another group: %w",
			w.name, protocol.CodeSharedGroup)
	default:
		return fmt.Errorf("group %.64q is not a shared group: subscribe without SHARED, or as another group: %w", w.name, protocol.CodeGroupExistsMismatch)
	}
}

// enroll goes on with a SUB: it creates the group if it is new, and joins.
func (c *Coordinator) enroll(s *subscription, w *groupWish) error {
	if err := c.liveTopic(s.Topic); err != nil {
		return err
	}
	if err := checkKeyLimit(c.meta.Topic(s.Topic), s); err != nil {
		return err
	}
	key := groupKey{w.name, s.Topic}
	again := func(err error) {
		if s.gone {
			return
		}
		if err == nil {
			err = c.enroll(s, w)
		}
		if err != nil {
			c.refuseSub(s, err)
		}
	}
	if c.afterChange(key, again) {
		return nil
	}
	g := c.meta.GroupByName(key.name, key.topic)
	if g != nil {
		if err := g.CheckSameKind(w.broadcast); err != nil {
			return err
		}
	}
	if err := w.checkShared(g); err != nil {
		return err
	}
	switch {
	case g == nil && s.rejoin != 0:
		return c.missing(errNoGroupToRejoin)
	case g == nil:
		return c.createGroup(key, w, again)
	}
	if err := c.checkSameGroup(w, g); err != nil {
		return err
	}
	if w.broadcast && s.rejoin == 0 {
		if err := c.reserveCursors(s, len(g.Parts)); err != nil {
			return err
		}
	}
	id := g.ID
	c.whenStarted(id, func(err error) {
		switch {
		case s.gone:
			c.freeCursors(s)
		case err != nil:
			c.refuseSub(s, err)
		default:
			c.join(s, id)
		}
	})
	return nil
}

// reserveCursors counts the cursors that a SUB's member will have, until it is one.
func (c *Coordinator) reserveCursors(s *subscription, n int) error {
	if err := c.meta.CheckCursors(n, c.groups.changes.assignments); err != nil {
		return err
	}
	s.cursors = n
	c.groups.changes.assignments += n
	return nil
}

// freeCursors ends the reservation.
func (c *Coordinator) freeCursors(s *subscription) {
	c.groups.changes.assignments -= s.cursors
	s.cursors = 0
}

// refuseSub ends a SUB that waited.
func (c *Coordinator) refuseSub(s *subscription, err error) {
	c.freeCursors(s)
	c.dropSub(s)
	c.refuseErr(s.client, s.req, protocol.OpSub, err)
}

func deletedTopic(id uint16) error {
	return fmt.Errorf("topic id %d was deleted: DECLARE the topic again for a new id: %w", id, protocol.CodeUnknownTopic)
}

func (c *Coordinator) newSub(r *Request, m *protocol.Sub) *subscription {
	c.lastHandle++
	s := &subscription{
		client: r.Client, handle: c.lastHandle, req: r.Req, rejoin: m.MemberID, consumer: m.ConsumerID, policy: m.StartPolicy,
		Subscription: delivery.Subscription{
			Client: r.Client, Topic: m.TopicID, Stream: m.Flags&protocol.SubFlagStream != 0,
			Batches: m.Flags&protocol.SubFlagBatches != 0, Plain: m.Flags&protocol.SubFlagPlain != 0, Refs: m.Flags&protocol.SubFlagRefs != 0,
			Leases: m.Flags&protocol.SubFlagLeases != 0, Proxy: m.Flags&protocol.SubFlagProxy != 0,
			WindowCount: uint32(m.CreditCount), WindowBytes: min(uint64(m.CreditBytes), maxWindowBytes),
		},
	}
	if s.WindowCount == 0 {
		s.WindowCount = uint32(c.opts.CreditInitialCount)
	}
	if s.WindowBytes == 0 {
		s.WindowBytes = min(uint64(c.opts.CreditInitialCount)*bytesPerMessage, maxWindowBytes)
	}
	return s
}

// whenStarted calls f, now or as soon as it is on record where a group that exists starts: if the broker died between an answer to a SUB,
// or to who has made the group, and that record, the group would start at another place afterwards. f gets an error if there is no group
// any more.
func (c *Coordinator) whenStarted(id uint16, f func(error)) {
	if waiting, busy := c.groups.starting[id]; busy {
		c.groups.starting[id] = append(waiting, f)
		return
	}
	f(nil)
}

// join asks the group's machine for membership.
func (c *Coordinator) join(s *subscription, id uint16) {
	h := c.groups.byID[id]
	if h == nil { // its topic was to be deleted when it was made, which the journal's failure has prevented
		c.refuseSub(s, deletedTopic(s.Topic))
		return
	}
	s.Group = id
	h.subs[s.handle] = s
	h.m.SetShare(c.shareOf(h.topic))
	ev := group.Event{Kind: group.Join, Session: s.handle, Consumer: s.consumer}
	if s.rejoin != 0 {
		ev.Kind, ev.Member = group.Rejoin, s.rejoin
	}
	ev.Ref = c.reference(pendingRequest{client: s.client, req: s.req, op: protocol.OpSub, sub: s})
	c.step(h, &ev)
}

// answered carries out a machine's answer to a SUB or HEARTBEAT.
func (c *Coordinator) answered(e *group.Effect) {
	p, ok := c.refs[e.Ref]
	if !ok {
		return
	}
	delete(c.refs, e.Ref)
	s := p.sub
	if s != nil {
		c.freeCursors(s)
	}
	switch {
	case s != nil && s.gone:
	case e.Code != 0:
		if s != nil {
			c.dropSub(s)
		}
		if err := c.writable(); e.Code == protocol.CodeMetadataReadOnly && err != nil {
			c.refuseErr(p.client, p.req, p.op, err) // which says why
			return
		}
		if err := c.missing(nil); e.Code == protocol.CodeUnknownMember && s != nil && err != nil {
			c.refuseErr(p.client, p.req, p.op, err) // a REJOIN: the member may have joined elsewhere
			return
		}
		c.answerErr(p.client, p.req, p.op, e.Code, e.Text)
	case s != nil:
		s.Member, s.MembershipEpoch, s.AssignmentEpoch = e.Member, e.MembershipEpoch, e.AssignmentEpoch
		s.open = true
		s.Touch(c.now)
		c.control().OpenSub(&s.Subscription)
		result := protocol.SubResult{SubscriptionID: s.ID, MemberID: s.Member, MembershipEpoch: s.MembershipEpoch, AssignmentEpoch: s.AssignmentEpoch}
		c.frame = result.AppendOK(c.frame[:0])
		p.client.Complete(p.req, c.frame)
		c.flushLater(p.client)
		c.paused().TellLease(&s.Subscription)
	default:
		c.answerOK(p.client, p.req, p.op)
	}
}

func (c *Coordinator) handleHeartbeat(r *Request, payload []byte) {
	var m protocol.Heartbeat
	if err := m.Decode(payload); err != nil {
		c.refuseErr(r.Client, r.Req, r.Op, err)
		return
	}
	s := c.subscription(r.Client, m.SubscriptionID)
	switch {
	case s == nil:
		c.answerErr(r.Client, r.Req, r.Op, protocol.CodeUnknownMember, fmt.Sprintf("the connection has no subscription %d: SUB first", m.SubscriptionID))
		return
	case s.Ended != 0:
		c.answerErr(r.Client, r.Req, r.Op, s.Ended, s.EndedText)
		return
	case m.MemberID != s.Member:
		c.answerErr(r.Client, r.Req, r.Op, protocol.CodeUnknownMember, fmt.Sprintf("subscription %d does not belong to member %d", m.SubscriptionID, m.MemberID))
		return
	}
	ev := group.Event{Kind: group.Heartbeat, Session: s.handle, Member: s.Member, MembershipEpoch: m.MembershipEpoch, AssignmentEpoch: m.AssignmentEpoch}
	if m.State == protocol.MemberLeave {
		ev.Kind = group.Leave
	}
	ev.Ref = c.reference(pendingRequest{client: r.Client, req: r.Req, op: r.Op})
	c.step(c.groups.byID[s.Group], &ev)
}

// handleControlAck confirms a notice. One that fits none (repeated, overtaken, of a group that is gone) is harmless, so
// the answer is always OK, and goes ahead of the messages that the confirmation sets going.
func (c *Coordinator) handleControlAck(r *Request, payload []byte) {
	var m protocol.ControlAck
	if err := m.Decode(payload); err != nil {
		c.refuseErr(r.Client, r.Req, r.Op, err)
		return
	}
	c.answerOK(r.Client, r.Req, r.Op)
	h := c.groups.byID[m.GroupID]
	if h == nil {
		return
	}
	// The notice went to one of the connection's members of that group; to the others it means nothing.
	if s := c.byHandle[h.m.Noticed(m.NoticeID)]; s != nil && s.client == r.Client {
		s.Touch(c.now)
		c.step(h, &group.Event{Kind: group.Confirm, Session: s.handle, Ack: m})
	}
}

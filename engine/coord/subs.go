package coord

import (
	"github.com/mortarmq/mortarmq/engine/internal/delivery"
	"github.com/mortarmq/mortarmq/protocol"
)

// maxSubscriptions is the most subscriptions that one connection may have, ended ones that were not closed included.
const maxSubscriptions = 1024

// subscription is one SUB of one connection: a member of a group as seen from its connection. The coordinator makes and ends it.
type subscription struct {
	// Subscription is shared with the delivery loops once it is open, and then changes only while they are paused.
	delivery.Subscription
	client Client
	// handle is unique for the life of the process; the group machine knows the subscription by it.
	handle uint64
	// policy is where a member of a broadcast group begins.
	policy protocol.StartPolicy
	// cursors are those that it will have in a broadcast group, until it is counted as a member.
	cursors int
	// open: it was answered and delivery knows it. gone: its connection is closed.
	open bool
	gone bool
	// req is the SUB itself, until it is answered; rejoin is the member that it wants back (0: it joins).
	req    uint64
	rejoin uint64
	// consumer is protocol.Sub.ConsumerID.
	consumer uint64
}

// session is what the coordinator knows of one connection.
type session struct {
	client Client
	// subs is indexed by subscription id - 1; a freed slot is nil and used again.
	subs []*subscription
	// dirty: frames were queued in this turn and the client is on the coordinator's list for Flush.
	dirty bool
}

// subscription finds the subscription that an operation of client names, and counts the operation as a sign of life
// of its member. nil: the connection never had it (answer 0x0026). Look at ended before anything else.
func (c *Coordinator) subscription(client Client, id uint16) *subscription {
	ss := c.lookup(client)
	if ss == nil || id == 0 || int(id) > len(ss.subs) {
		return nil
	}
	s := ss.subs[id-1]
	if s == nil || !s.open {
		return nil // a client that guesses the id before its SUB is answered
	}
	s.Touch(c.now)
	return s
}

// lookup returns the session of a client, nil if it has none (any more).
func (c *Coordinator) lookup(client Client) *session {
	if c.lastSession != nil && c.lastSession.client == client {
		return c.lastSession
	}
	ss := c.sessions[client.ID()]
	if ss != nil {
		c.lastSession = ss
	}
	return ss
}

// flushLater has client flushed at the end of this turn; call it after every Complete and Push.
func (c *Coordinator) flushLater(client Client) {
	ss := c.lookup(client)
	if ss == nil {
		client.Flush()
		return
	}
	if !ss.dirty {
		ss.dirty = true
		c.dirty = append(c.dirty, ss)
	}
}

// answerErr answers a request with an ERR frame. An empty text stands for the code's default text.
func (c *Coordinator) answerErr(client Client, req uint64, op protocol.Op, code protocol.ErrorCode, text string) {
	c.frame = protocol.AppendErr(c.frame[:0], code, op, text)
	client.Complete(req, c.frame)
	c.flushLater(client)
}

// answerOK answers a request with an empty OK.
func (c *Coordinator) answerOK(client Client, req uint64, op protocol.Op) {
	c.frame = protocol.AppendOKEmpty(c.frame[:0], op)
	client.Complete(req, c.frame)
	c.flushLater(client)
}

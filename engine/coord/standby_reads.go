package coord

import (
	"fmt"

	"github.com/mortarmq/mortarmq/engine/internal/delivery"
	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/protocol"
)

// Reads that any healthy node of a cluster serves; see port.IsRead. They open no session and write nothing.

// read serves a request if it is one of those, and reports whether it was.
func (c *Coordinator) read(r *Request, payload []byte) bool {
	if c.deposed || !port.IsRead(r.Op, payload) {
		return false
	}
	var err error
	switch r.Op {
	case protocol.OpDeclare:
		err = c.locate(r, payload)
	case protocol.OpRoute:
		err = c.queryRoutes(payload)
	case protocol.OpSub:
		err = c.unsettled(r, payload)
	default:
		c.paused().Request(r, payload)
		return true
	}
	if err != nil {
		c.refuseErr(r.Client, r.Req, r.Op, err)
		return true
	}
	r.Client.Complete(r.Req, c.frame)
	c.flushLater(r.Client)
	return true
}

// readRole returns this node's role, or why it serves no reads. The node may not have published yet that the coordinator leads or is frozen.
func (c *Coordinator) readRole() (protocol.NodeRole, error) {
	role, readable := c.opts.Replica.Role()
	switch {
	case !c.standby && c.frozen == "":
		return protocol.NodeLeading, c.servable()
	case !readable || c.standbyErr != nil || c.quarantined != "":
		return 0, fmt.Errorf("%s: %w", delivery.NotReadableText, protocol.CodeCatchupRequired)
	default:
		return max(role, protocol.NodeFollowing), nil
	}
}

var errUnknownHere = fmt.Errorf("%s: %w", delivery.UnknownHereText, protocol.CodeCatchupRequired)

// locate puts the response to a DECLARE with LOCATE into c.frame.
func (c *Coordinator) locate(r *Request, payload []byte) error {
	var m protocol.Declare
	if err := m.Decode(payload); err != nil {
		return err
	}
	if err := protocol.ValidateLookup(m.Topic); err != nil {
		return err
	}
	role, err := c.readRole()
	if err != nil {
		return err
	}
	if err := c.checkName(string(m.Topic), r.Client); err != nil {
		return err
	}
	t := c.meta.TopicByName(string(m.Topic))
	switch {
	case string(m.Topic) == delivery.TimerTopic:
		return protocol.ValidateTopic(m.Topic)
	case t == nil && role != protocol.NodeLeading:
		return errUnknownHere
	case t == nil || c.topics.deleting[t.ID]:
		return c.missing(unknownTopic(string(m.Topic)))
	}
	result := protocol.LocateResult{TopicID: uint32(t.ID), Incarnation: c.Incarnation(t.ID), Partitions: t.Partitions, Role: role}
	if c.opts.Replica != nil {
		result.Addrs = *c.opts.Replica.Addrs.Load()
	}
	c.frame = result.AppendOK(c.frame[:0])
	return nil
}

// unsettled puts the response to a SUB with FOLLOWER into c.frame.
func (c *Coordinator) unsettled(r *Request, payload []byte) error {
	var m protocol.Sub
	if err := m.Decode(payload); err != nil {
		return err
	}
	switch role, err := c.readRole(); {
	case err != nil:
		return err
	case role != protocol.NodeIsolated:
		return fmt.Errorf("this node has a leader or expects one: subscribe at the leader, without the FOLLOWER flag: %w", protocol.CodeStaleLeaderEpoch)
	}
	t, ok := c.Registry().Topic(m.TopicID)
	if !ok {
		return errUnknownHere
	}
	if port.IsStale(t, r.Client) {
		return fmt.Errorf("%s: %w", port.StaleIDText, protocol.CodeMutationFenced)
	}
	if err := port.CheckShare(t.Route, r.Client); err != nil {
		return err
	}
	for p := range t.Partitions {
		if !c.journalAgrees(t.ID, p) {
			return errUnknownHere
		}
	}
	g := c.meta.GroupByName(string(m.Group), t.ID)
	if why := needsLeader(g, &m); why != "" {
		return fmt.Errorf("group %q cannot be read without a leader: %s; restore a majority of the nodes: %w", m.Group, why, protocol.CodeReadOnlyDegraded)
	}
	if !g.Settings.Broadcast {
		m.MemberID = 0
	}
	result := protocol.UnsettledResult{Ranges: c.paused().UnsettledRanges(g.ID, m.MemberID, *t)}
	c.frame = result.AppendOK(c.frame[:0])
	c.opts.Replica.Detached.Add(1)
	return nil
}

// needsLeader returns why a group's promises cannot be kept without a leader, or "". g may be nil.
func needsLeader(g *metadata.Group, m *protocol.Sub) string {
	switch {
	case g == nil:
		return "this node does not know it"
	case g.Settings.Ordered:
		return "it is ordered"
	case g.Settings.Shared:
		return "it is shared"
	case g.Settings.Paused:
		return "it is paused"
	case len(g.Settings.Tags) > 0:
		return "it has a tag filter"
	case g.Settings.Broadcast != (m.Flags&protocol.SubFlagBroadcast != 0):
		return "its broadcast setting differs from the consumer's"
	case g.Settings.Broadcast && m.MemberID == 0:
		return "a new member of a broadcast group has no position"
	default:
		return ""
	}
}

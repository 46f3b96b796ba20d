package coord

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

func TestFreeze_AnswersWhoWaitsForTheMetadata(t *testing.T) {
	b, c := withTopic(t, 1)
	b.want("SUB", b.do(c, sub("g", 1)), "OK SUB sub=1")
	b.confirm(c)
	d := b.client()
	freeze := func(text string) {
		b.c.Freeze(text)
		b.c.runTurn()
	}
	before := []uint64{b.send(d, declare("new", 1, 0)), b.send(d, declare("new", 0, protocol.DeclareFlagDelete)), b.send(d, sub("g", 1)), b.send(d, sub("h", 1))}
	freeze("no quorum")
	during := []uint64{b.send(d, declare("new", 1, 0)), b.send(d, sub("g", 1)), b.send(d, sub("h", 1))}
	for _, req := range append(before, during...) {
		b.want("without a quorum", d.answers[req], "ERR 0x2003 no quorum")
	}
	b.want("LEAVE", c.answers[b.send(c, heartbeat(1, firstMember, 1, 1, protocol.MemberLeave))], "ERR 0x2003 no quorum")
	freeze("")
	b.commit() // a second answer would panic
	b.want("what was created", b.do(d, declare("new", 0, protocol.DeclareFlagLookup)), "OK DECLARE id=2")
	b.advance(10 * time.Second)
	for id, h := range b.c.membership.groupsByID {
		if n := len(h.machine.Members()); n != 0 {
			t.Errorf("group %d has %d members that nobody knows of", id, n)
		}
	}
	if n := len(b.c.sessions.parkedRequests) + len(b.c.membership.subsByUniqueID); n != 0 {
		t.Errorf("%d requests or subscriptions are left", n)
	}
}

// A leader that was cut off doesn't know what its successor has created: "unknown" would be a final answer, and wrong.
func TestFreeze_WhatIsNotKnownMayExistElsewhere(t *testing.T) {
	b, c := withTopic(t, 1)
	b.do(c, declare("gone", 1, 0))
	b.do(c, declare("gone", 0, protocol.DeclareFlagDelete))
	b.want("SUB", b.do(c, sub("g", 1)), "OK SUB sub=1")
	rejoin := func(group string, topic uint16) []byte {
		m := protocol.Sub{Group: []byte(group), TopicID: topic, Partition: protocol.AnyPartition, Flags: protocol.SubFlagRejoin, MemberID: 1 << 40}
		return m.AppendFrame(nil)
	}
	requests := []struct {
		what      string
		frame     []byte
		otherwise string
	}{
		{"lookup", declare("new", 0, protocol.DeclareFlagLookup), "ERR 0x0008"},
		{"deletion", declare("new", 0, protocol.DeclareFlagDelete), "OK DECLARE id=0"},
		{"SUB to a topic", sub("g", 9), "ERR 0x0008"},
		{"REJOIN of a group", rejoin("h", 1), "ERR 0x2005"},
		{"REJOIN of a member", rejoin("g", 1), "ERR 0x0026"},
	}
	for _, r := range requests {
		b.want(r.what, b.do(b.client(), r.frame), r.otherwise)
	}
	b.c.Freeze("no quorum")
	b.c.runTurn()
	for _, r := range requests {
		b.want(r.what+" without a quorum", b.do(b.client(), r.frame), "ERR 0x2003 no quorum")
	}
	b.want("SUB to a topic whose deletion is committed", b.do(b.client(), sub("g", 2)), "ERR 0x0008 topic id 2 was deleted")
	if r := b.c.Registry(); !r.Deleted(2) || r.Deleted(1) || r.Deleted(3) {
		t.Error("the registry does not tell what was deleted")
	}
}

package client

import (
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
)

func TestActivePartitions_KeepOnlyThoseThatATickMustVisit(t *testing.T) {
	queued := &messageLane{}
	queued.queue.Push(&Message{})
	for name, c := range map[string]struct {
		part *assignedPartition
		kept bool
	}{
		"idle":                                 {&assignedPartition{lanes: []*messageLane{{}}}, false},
		"an unfinished message":                {&assignedPartition{unfinishedHead: &Message{}}, true},
		"a pending REVOKE":                     {&assignedPartition{pendingRevoke: &protocol.Notice{}}, true},
		"a handler that outlasts its delivery": {&assignedPartition{lanes: []*messageLane{{}, {busy: true}}}, true},
		"an ended message in a lane":           {&assignedPartition{lanes: []*messageLane{queued}}, true},
	} {
		var a activePartitions
		a.add(c.part)
		a.add(c.part)
		a.removeIdle()
		if kept := len(a.list) == 1; kept != c.kept {
			t.Errorf("%s: the list has %d entries", name, len(a.list))
		}
		a.add(c.part)
		if len(a.list) != 1 {
			t.Errorf("%s: the list has %d entries after another message", name, len(a.list))
		}
	}
}

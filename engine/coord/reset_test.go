package coord

import (
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
)

func TestReset_IsRefusedWhileTheGroupHasMembersUnlessForced(t *testing.T) {
	b, c := withTopic(t, 1)
	reset := func(group string, options uint8) []byte {
		return (&protocol.Declare{Topic: []byte("t"), Flags: protocol.DeclareFlagGroup | protocol.DeclareFlagReset, Group: []byte(group),
			Reset: protocol.Reset{Partition: protocol.AnyPartition, Options: options}}).AppendFrame(nil)
	}
	b.want("reset of no group", b.do(c, reset("g", 0)), "ERR 0x2005")
	b.do(c, sub("g", 1))
	b.want("with a member", b.do(c, reset("g", 0)), "ERR 0x2002")
	b.want("dry run", b.do(c, reset("g", protocol.ResetDryRun)), "OK RESET [{0 1 2 0 0 false}]")
	b.want("forced", b.do(c, reset("g", protocol.ResetForce)), "OK RESET [{0 1 2 0 0 false}]")
}

package client

import "github.com/mortarmq/mortarmq/protocol"

// StartExampleSharedBroker is StartExampleBatchBroker with a topic "jobs", whose groups are all shared.
func StartExampleSharedBroker() string {
	b := newFakeBroker(exampleTB{})
	b.addTopic("jobs", 1)
	b.hook(func(_ *fakeConn, op protocol.Op, payload []byte) (reply []byte, handled, hangUp bool) {
		var sub protocol.Sub
		if op != protocol.OpSub || sub.Decode(payload) != nil || sub.Flags&protocol.SubFlagShared != 0 {
			return nil, false, false
		}
		return protocol.AppendErr(nil, protocol.CodeSharedGroup, op, ""), true, false
	})
	return b.addr()
}

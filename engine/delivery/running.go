package delivery

import (
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
)

// listRunning lists the readers' messages that are in flight, for the page that q asks for. The loops must be paused.
func listRunning(q *protocol.Retries, readers []*groupReader) (result protocol.RunningResult) {
	for _, rd := range readers {
		inspector := ledger.Inspect(rd.cur)
		result.Messages += uint64(inspector.LeaseCount())
		if result.More || rd.part.id < q.Partition {
			continue
		}
		for seq := range inspector.Leased() {
			if rd.part.id == q.Partition && uint64(seq) < q.Sequence {
				continue
			}
			if len(result.List) == int(q.Limit) {
				result.More = true
				break
			}
			result.List = append(result.List, describeRunning(rd, seq))
		}
	}
	return result
}

func describeRunning(rd *groupReader, seq ledger.Sequence) protocol.RunningMessage {
	d, progress := rd.loop, rd.cur.Progress(seq)
	m := protocol.RunningMessage{
		Partition: rd.part.id, Sequence: uint64(seq), Attempt: uint16(min(progress.Failures+1, ledger.MaxAttempts)),
		LeaseUntilMs: d.wallMs + uint64(max(progress.At-d.leaseNow, 0).Milliseconds()),
	}
	member, _ := rd.cur.Holder(seq)
	if con := rd.group.members[member]; con != nil {
		m.Member = member
		if named, ok := con.sub.Client.(port.NamedClient); ok {
			m.Client, _ = named.Names()
		}
	}
	return m
}

package shard

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/port"
)

// ackedPeers passes a catch-up's acknowledgements to flow.
type ackedPeers struct {
	port.Peers
	flow *peerwire.Flow
}

func (p ackedPeers) Bulk(_ replica.NodeID, f peerwire.BulkFrame, _ []byte, _ peerwire.Releaser) bool {
	ack, ok := f.(*peerwire.CatchupAck)
	return ok && p.flow.Acked(ack.Bytes) == nil
}

type bytesPayload []byte

func (p bytesPayload) Bytes() []byte { return p }
func (p bytesPayload) Release()      {}

// Snapshots follow the last record and are in no round, so no flush acknowledges them. They may be larger than the
// leader's flow-control window.
func TestFill_AcknowledgesSnapshots(t *testing.T) {
	const piece, pieces = 1 << 20, 3 * peerwire.FlowWindow >> 20
	flow := &peerwire.Flow{}
	s := bareShard(new(time.Duration))
	f := &catchupReceiver{repl: &replication{shard: s, peers: ackedPeers{flow: flow}}, partialSnapshots: map[uint8][]byte{}}
	for i := range uint64(pieces) {
		if flow.Unacknowledged() >= peerwire.FlowWindow {
			t.Fatalf("the leader waits for an acknowledgement of %d bytes after %d pieces", flow.Unacknowledged(), i)
		}
		flow.Sent(piece)
		f.enqueueFrame(&peerFrame{
			bulkFrame: &peerwire.Snapshot{
				Part: peerwire.Part{Number: uint32(i) + 1}, What: peerwire.SnapshotWindows, Offset: i * piece, Total: (pieces + 1) * piece,
			},
			payload: bytesPayload(make([]byte, piece)),
		})
		f.advanceTransfer()
		if f.err != nil {
			t.Fatal(f.err)
		}
	}
}

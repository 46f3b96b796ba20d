package shard

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/peerwire"
	"github.com/mortarmq/mortarmq/engine/replica"
)

// ackedPeers takes note of what a catch-up acknowledges.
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

// Behind the last record come snapshots, of which no round of the journal speaks. They may be larger than what the leader sends without an
// acknowledgement.
func TestFill_AcknowledgesSnapshots(t *testing.T) {
	const piece, pieces = 1 << 20, 3 * peerwire.FlowWindow >> 20
	flow := &peerwire.Flow{}
	s := bareShard(new(time.Duration))
	f := &receiver{r: &replication{s: s, peers: ackedPeers{flow: flow}}, pieces: map[uint8][]byte{}}
	for i := range uint64(pieces) {
		if flow.Unacknowledged() >= peerwire.FlowWindow {
			t.Fatalf("the leader waits for an acknowledgement of %d bytes after %d pieces", flow.Unacknowledged(), i)
		}
		flow.Sent(piece)
		f.take(&peerFrame{
			bulk: &peerwire.Snapshot{
				Part: peerwire.Part{Number: uint32(i) + 1}, What: peerwire.SnapshotWindows, Offset: i * piece, Total: (pieces + 1) * piece,
			},
			payload: bytesPayload(make([]byte, piece)),
		})
		f.step()
		if f.err != nil {
			t.Fatal(f.err)
		}
	}
}

package delivery

import (
	"testing"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

func TestFetch_AFollowerRefusesAPartitionThatIsCompactedAheadOfItsMetadata(t *testing.T) {
	replica := new(Replica)
	replica.SetRole(protocol.NodeFollowing, true)
	r := newRig(t, 2, func(c *Config) { c.Replica = replica })
	r.s.state.IsFollower = true

	const compactedParcels ledger.TableID = 7
	var row ledger.Changes // of message 1 of partition 0, with weight 1, in record 1
	row.Put(compactedParcels, []byte{1: rigTopic, 11: 1}, []byte{15: 1, 27: 1, 59: 1})
	if err := r.s.ReplayLedgerRecord(0, &wal.Record{Sequence: r.d.ledger.lastAppliedSeq + 1, Value: row.Bytes()}); err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct {
		partition uint16
		first     wal.Sequence
		refused   bool
	}{{0, 1, false}, {0, 50, true}, {1, 50, false}} {
		r.d.ensurePartition(rigTopic, tc.partition).First = tc.first
		_, refusal := r.d.readablePartition(nil, rigTopic, 0, tc.partition, protocol.NodeFollowing)
		if refused := refusal != nil; refused != tc.refused || (refused && refusal.Text != compactedLeaderOnlyText) {
			t.Errorf("%+v: the refusal is %v", tc, refusal)
		}
	}
	r.s.state.IsFollower = false
}

package peer

import (
	"testing"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
)

func TestTransport_OnlyPayloadsCountAsBulkData(t *testing.T) {
	nodes := newNodes(t, 2, nil)
	waitConnected(t, nodes)
	a, b := nodes[0], nodes[1]
	isBulk := func(e *event) bool { return e.bulk != nil }
	transfer := peerwire.Transfer{ID: 1}

	a.Bulk(b.id, &peerwire.CatchupAck{Transfer: transfer, Bytes: 1}, nil, nil)
	b.rec.wait(t, "the acknowledgement", 1, isBulk)
	before := b.uptime()
	if since := b.SinceBulkData(a.id); since < before {
		t.Errorf("data arrived %v ago, but none was sent", since)
	}

	a.Bulk(b.id, &peerwire.Fetched{Transfer: transfer, Point: replica.Point{Epoch: 1, Index: 1}}, []byte("a round"), nil)
	b.rec.wait(t, "the round", 2, isBulk)
	if since := b.SinceBulkData(a.id); since > b.uptime()-before {
		t.Errorf("data arrived %v ago, which is before it was sent", since)
	}
}

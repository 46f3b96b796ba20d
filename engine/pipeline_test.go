package engine_test

import (
	"testing"

	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/protocol"
)

// The seventh publish of a producer's pipeline fails. The later ones are refused too, and none of them is stored before
// the seventh.
func TestEngine_PipelineStoresNothingAfterAnError(t *testing.T) {
	t.Parallel()
	e := enginetest.MustOpen(t, enginetest.SmallOptions(t.TempDir()))
	defer enginetest.MustClose(t, e)
	p := enginetest.NewPeer(t, e)
	topic := p.Declare("t", 1).TopicID
	const last, bad = 100, 7
	send := func(from int, spoil bool) (reqs []uint64) {
		for n := from; n <= last; n++ {
			m := protocol.Pub{TopicID: topic, ProducerID: 5, ProducerSeq: uint64(n), Value: []byte{byte(n)}}
			if spoil && n == bad {
				m.Partition = 9 // of one
			}
			reqs = append(reqs, p.Send(m))
		}
		enginetest.Flush(p.Ingress)
		return reqs
	}
	for i, req := range send(1, true) {
		res, err := p.Result(req)
		switch n := i + 1; {
		case n < bad && (err != nil || res.Sequence != uint64(n)):
			t.Errorf("publish %d: %+v, %v", n, res, err)
		case n == bad && err == nil:
			t.Errorf("publish %d, which is for no partition, got %+v", n, res)
		case n > bad && enginetest.ErrorCode(err) != protocol.CodeSeqGap:
			t.Errorf("publish %d: %+v, %v, want 0x0010", n, res, err)
		}
	}
	for i, req := range send(bad, false) {
		if res, err := p.Result(req); err != nil || res.Sequence != uint64(bad+i) {
			t.Errorf("publish %d, sent again: %+v, %v", bad+i, res, err)
		}
	}
}

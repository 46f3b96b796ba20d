package engine_test

import (
	"errors"
	"log/slog"
	"testing"

	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/internal/headroom"
	"github.com/mortarmq/mortarmq/protocol"
)

func TestHeadroom_OnlyAPartitionsFirstMessageIsRefused(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	const oneTopicAndPartition = 5000
	o.Headroom = headroom.NewGate(headroom.Measurement{FreeBytes: oneTopicAndPartition}, func() {},
		slog.New(slog.DiscardHandler))
	for start := range 2 {
		e := enginetest.MustOpen(t, o)
		p := enginetest.NewPeer(t, e)
		topic := p.Declare("t", 2).TopicID
		for i, want := range []error{nil, protocol.CodeQuotaExceeded, nil} {
			request := p.Send(protocol.Pub{TopicID: topic, Partition: uint16(i % 2)})
			enginetest.Flush(p.Ingress)
			if _, err := p.Result(request); !errors.Is(err, want) {
				t.Errorf("start %d, publish %d: got %v, want %v", start, i, err, want)
			}
		}
		enginetest.MustClose(t, e)
	}
}

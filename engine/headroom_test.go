package engine

import (
	"errors"
	"log/slog"
	"testing"

	"github.com/mortarmq/mortarmq/internal/headroom"
	"github.com/mortarmq/mortarmq/protocol"
)

func TestHeadroom_OnlyAPartitionsFirstMessageIsRefused(t *testing.T) {
	t.Parallel()
	o := testOptions(t.TempDir())
	const oneTopicAndPartition = 5000
	o.Headroom = headroom.NewGate(headroom.Measurement{FreeBytes: oneTopicAndPartition}, func() {},
		slog.New(slog.DiscardHandler))
	for start := range 2 {
		e := mustOpen(t, o)
		p := newPeer(t, e)
		topic := p.declare("t", 2).TopicID
		for i, want := range []error{nil, protocol.CodeQuotaExceeded, nil} {
			request := p.send(protocol.Pub{TopicID: topic, Partition: uint16(i % 2)})
			flush(p.in)
			if _, err := p.result(request); !errors.Is(err, want) {
				t.Errorf("start %d, publish %d: got %v, want %v", start, i, err, want)
			}
		}
		mustClose(t, e)
	}
}

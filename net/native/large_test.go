package native

import (
	"bytes"
	"context"
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
)

func TestComplete_ResponsesMayBeAsLargeAsAFrame(t *testing.T) {
	t.Parallel()
	result := bytes.Repeat([]byte{'x'}, protocol.MaxStatsLen)
	r := &accessRig{fakeEngine: newFakeEngine(1), t: t}
	r.srv = serve(t, r.fakeEngine, func(o *Options) {
		o.Handler = r
		o.Stats = func(context.Context, protocol.Stats, func(topic, group string) bool) ([]byte, error) {
			return result, nil
		}
	})
	p, want := r.login(transportTCP, ""), protocol.AppendStatsOK(nil, result)
	for i := range 3 {
		p.send((&protocol.Stats{}).AppendFrame(nil))
		if got, err := p.next(); err != nil || !bytes.Equal(got, want) {
			t.Fatalf("response %d has %d of %d bytes: %v", i, len(got), len(want), err)
		}
	}
	if n := r.srv.Stats().SlowClosed; n != 0 {
		t.Errorf("%d connections were closed as slow", n)
	}
}

func TestConn_OnlyOneLargeFrameIsExemptFromTheOutputLimit(t *testing.T) {
	var q outQueue
	q.copyIn(make([]byte, 1<<20))
	q.copyIn(make([]byte, 1<<20))
	if counted := q.unsentCopiedBytes - q.largestCopiedFrameBytes; counted != 1<<20 {
		t.Errorf("%d bytes of two frames count, want one frame", counted)
	}
	q.drop(nil)
	if q.largestCopiedFrameBytes != 0 {
		t.Errorf("%d bytes are still exempt in an empty queue", q.largestCopiedFrameBytes)
	}
}

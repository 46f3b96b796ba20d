package native

import (
	"context"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
)

func TestStats_OneConnectionCannotTakeEverySlot(t *testing.T) {
	t.Parallel()
	release := make(chan struct{})
	r := &accessRig{fakeEngine: newFakeEngine(1), t: t}
	r.srv = serveWS(t, r.fakeEngine, func(o *Options) {
		o.Handler = r
		o.Stats = func(_ context.Context, q protocol.Stats, _ func(topic, group string) bool) ([]byte, error) {
			if q.Topic == "slow" {
				<-release
			}
			return []byte("{}"), nil
		}
	})
	greedy, other := r.login(transportTCP, ""), r.login(transportTCP, "")
	greedy.send(slices.Repeat((&protocol.Stats{Topic: "slow"}).AppendFrame(nil), maxConcurrentStats))
	awaitStats(t, r.srv, "all but one are refused", func(st Stats) bool { return st.Busy == maxConcurrentStats-1 })
	quick := (&protocol.Stats{}).AppendFrame(nil)
	other.send(quick)
	other.expect(protocol.AppendStatsOK(nil, []byte("{}")))

	close(release)
	greedy.expect(protocol.AppendStatsOK(nil, []byte("{}")))
	for range maxConcurrentStats - 1 {
		greedy.expectErr(protocol.CodeBackpressure, protocol.OpStats)
	}
	greedy.send(quick)
	greedy.expect(protocol.AppendStatsOK(nil, []byte("{}")))
}

package native

import (
	"testing"

	"github.com/mortarmq/mortarmq/internal/leaderfeed"
	"github.com/mortarmq/mortarmq/protocol"
)

// watchRig is the client port of node 1, which follows node 0 in epoch 5.
type watchRig struct {
	t    *testing.T
	srv  *Server
	feed *leaderfeed.Feed
}

func newWatchRig(t *testing.T, maxConns int) *watchRig {
	t.Parallel()
	r, e := &watchRig{t: t, feed: leaderfeed.New(1)}, newFakeEngine(1)
	r.elect(0, 5)
	r.srv = serve(t, e, func(o *Options) { o.Handler, o.Leaders, o.MaxConnections = engineV2{e, t}, r.feed, maxConns })
	return r
}

func (r *watchRig) elect(leader uint16, epoch uint32) {
	r.feed.Publish(offered.ClusterID, protocol.Leadership{NodeID: 1, Epoch: epoch, LeaderID: leader})
}

func (r *watchRig) current() *protocol.Leadership {
	l := r.feed.Current().Leadership
	l.WaitMs = uint32(minWatchWait.Milliseconds())
	return &l
}

func (r *watchRig) connect() *peer {
	p := dial(r.t, r.srv)
	p.send((&protocol.Connect{Version: protocol.WireVersion2}).AppendFrame(nil))
	want := offered
	want.Features, want.Leadership = want.Features|protocol.FeatureWatch, r.current()
	p.expect(want.AppendOK(nil))
	return p
}

// watchers opens n connections that wait for the end of epoch 5.
func (r *watchRig) watchers(n int64) (peers []*peer) {
	for range n {
		p := r.connect()
		p.send(watchFrame(5, protocol.MaxWatchWaitMs))
		peers = append(peers, p)
	}
	awaitStats(r.t, r.srv, "they watch", func(st Stats) bool { return st.Watchers == n })
	return peers
}

func watchFrame(epoch, waitMs uint32) []byte {
	return (&protocol.Watch{Epoch: epoch, WaitMs: waitMs, Flags: protocol.WatchFlagDedicated}).AppendFrame(nil)
}

func TestWatch_EndsWithAnElection(t *testing.T) {
	r := newWatchRig(t, 100)
	peers := r.watchers(3)
	r.elect(2, 6)
	for _, p := range peers {
		p.expect(r.current().AppendOK(nil))
		p.send(watchFrame(5, protocol.MaxWatchWaitMs)) // an election that it has missed
		p.expect(r.current().AppendOK(nil))
	}
}

func TestWatch_EndsWithItsWaitOrTheNextRequest(t *testing.T) {
	r := newWatchRig(t, 100)
	p := r.watchers(1)[0]
	p.send(bareFrame(protocol.OpPing))
	p.expect(r.current().AppendOK(nil))
	p.expectOK(protocol.OpPing)
	p.send(watchFrame(5, 1))
	p.expect(r.current().AppendOK(nil))
}

func TestWatch_AWatcherIsNoClientUntilItActsAsOne(t *testing.T) {
	r := newWatchRig(t, 100)
	expectClients := func(want int64) {
		t.Helper()
		native, _ := r.srv.OpenConnections()
		if listed, st := len(r.srv.Connections()), r.srv.Stats(); native != want || int64(listed) != want ||
			st.Connections != want {
			t.Fatalf("%d are open, %d listed and %d in the statistics, want %d", native, listed, st.Connections, want)
		}
	}
	peers := r.watchers(2)
	expectClients(0)
	peers[0].send(pubFrame(nil, 1, []byte("x")))
	peers[0].expect(r.current().AppendOK(nil))
	peers[0].expectPub(1)
	peers[0].send(watchFrame(5, 1))
	peers[0].expect(r.current().AppendOK(nil))
	expectClients(1)
	_ = peers[1].conn.Close()
	awaitStats(t, r.srv, "it has gone", func(st Stats) bool { return st.Watchers == 0 && st.Connections == 1 })
	expectClients(1)
}

func TestWatch_WatchersGiveUpTheirPlaces(t *testing.T) {
	const limit = 8
	r := newWatchRig(t, limit)
	r.watchers(limit - 1)
	last := r.connect()
	last.send(watchFrame(5, 1))
	last.expectErr(protocol.CodeBackpressure, protocol.OpWatch)
	_ = last.conn.Close()
	awaitStats(t, r.srv, "it has gone", func(st Stats) bool { return st.Connections == 0 })
	for range limit {
		r.connect()
	}
	if st := r.srv.Stats(); st.Connections != limit || st.Watchers != 0 || st.Rejected != 0 {
		t.Errorf("%d clients and %d watchers, %d refused", st.Connections, st.Watchers, st.Rejected)
	}
	dial(t, r.srv).expectErr(protocol.CodeBackpressure, protocol.OpConnect)
}

func TestWatch_AStandaloneBrokerRefuses(t *testing.T) {
	t.Parallel()
	p := connectV2(t, serveV2(t, newFakeEngine(1)))
	p.send(watchFrame(0, 1))
	p.expectErr(protocol.CodeFeatureNotEnabled, protocol.OpWatch)
}

package native

import (
	"bufio"
	"context"
	"crypto/tls"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

const testOrigin = "https://shop.example.com"

// serveWS is serve with a WebSocket port.
func serveWS(t *testing.T, e *fakeEngine, change func(*Options)) *Server {
	t.Helper()
	return serve(t, e, func(o *Options) {
		o.WSAddr, o.WSOrigins = "127.0.0.1:0", []string{testOrigin}
		if change != nil {
			change(o)
		}
	})
}

// dialWS opens a WebSocket as a page of origin, or as a program if that is empty.
func dialWS(t *testing.T, s *Server, secure *tls.Config, origin string) *peer {
	t.Helper()
	var nc net.Conn
	transport := &http.Transport{TLSClientConfig: secure, DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
		var err error
		nc, err = new(net.Dialer).DialContext(ctx, network, addr)
		return nc, err
	}}
	url, o := "ws://"+s.WSAddr().String(), &websocket.DialOptions{HTTPHeader: http.Header{}, HTTPClient: &http.Client{Transport: transport}}
	if secure != nil {
		url = "wss" + strings.TrimPrefix(url, "ws")
	}
	if origin != "" {
		o.HTTPHeader.Set("Origin", origin)
	}
	ws, _, err := websocket.Dial(t.Context(), url, o)
	if err != nil {
		t.Fatal(err)
	}
	ws.SetReadLimit(-1)
	conn := &wsStream{ws: ws, nc: nc, lingerTimeout: await.Limit}
	t.Cleanup(func() { _ = conn.Close() })
	return &peer{t: t, conn: conn, r: bufio.NewReaderSize(conn, 64<<10)}
}

func connectWS(t *testing.T, s *Server, secure *tls.Config) *peer {
	t.Helper()
	p := dialWS(t, s, secure, testOrigin)
	p.send(connectFrame("t"))
	p.expectOK(protocol.OpConnect)
	return p
}

func TestWebSocket_AnswersAsOverTCP(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"plain", "TLS"} {
		t.Run(name, func(t *testing.T) {
			e := newFakeEngine(4)
			var s *Server
			var secure *tls.Config
			if name == "TLS" {
				s, secure = serveTLS(t, e, func(o *Options) { o.WSAddr, o.WSOrigins = "127.0.0.1:0", []string{"*"} })
			} else {
				s = serveWS(t, e, nil)
			}
			var wg sync.WaitGroup
			for id := range 4 {
				p := connectWS(t, s, secure)
				wg.Go(func() { pipeline(t, p, rand.New(rand.NewPCG(2, uint64(id))), 5000) })
			}
			wg.Wait()
			p := connectWS(t, s, secure)
			p.send(pubFrame(nil, 1, make([]byte, 3<<20)))
			p.expectPub(1)
			if err := p.conn.Close(); err != nil {
				t.Error(err)
			}
			wait(t, "the engine hears of the end", e.gone)
		})
	}
}

func TestWebSocket_OnlyListedOriginsMayOpenOne(t *testing.T) {
	t.Parallel()
	s := serveWS(t, newFakeEngine(1), nil)
	for name, c := range map[string]struct {
		header http.Header
		status int
		says   string
	}{
		"a foreign page":   {http.Header{"Upgrade": {"websocket"}, "Connection": {"Upgrade"}, "Origin": {"https://evil.example.com"}}, http.StatusForbidden, "ws_origins"},
		"no WebSocket":     {http.Header{}, http.StatusUpgradeRequired, "admin port"},
		"half a handshake": {http.Header{"Upgrade": {"websocket"}, "Connection": {"Upgrade"}}, http.StatusBadRequest, "WebSocket"},
	} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+s.WSAddr().String(), nil)
		if err != nil {
			t.Fatal(err)
		}
		req.Header = c.header
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(res.Body)
		_ = res.Body.Close()
		if err != nil || res.StatusCode != c.status || !strings.Contains(string(text), c.says) {
			t.Errorf("%s: %s, %q, %v", name, res.Status, text, err)
		}
	}
	for _, origin := range []string{testOrigin, ""} {
		p := dialWS(t, s, nil, origin)
		p.send(connectFrame("t"))
		p.expectOK(protocol.OpConnect)
	}
}

func TestOriginAllowed(t *testing.T) {
	local := []string{"http://localhost", "http://127.0.0.1", "http://[::1]"}
	for _, c := range []struct {
		list   []string
		origin string
		want   bool
	}{
		{nil, "", false},
		{nil, "http://localhost", false},
		{local, "", true},
		{local, "http://localhost", true},
		{local, "http://LOCALHOST:3000", true},
		{local, "http://[::1]:8080", true},
		{local, "https://localhost", false},
		{local, "http://localhost.example.com", false},
		{local, "null", false},
		{local, "http://%zz", false},
		{[]string{"http://localhost:3000"}, "http://localhost:3001", false},
		{[]string{testOrigin}, testOrigin, true},
		{[]string{testOrigin}, testOrigin + ":8443", false},
		{[]string{testOrigin}, "http://shop.example.com", false},
		{[]string{"*"}, "null", true},
	} {
		if got := OriginAllowed(c.list, c.origin); got != c.want {
			t.Errorf("%v, %q: %v", c.list, c.origin, got)
		}
	}
	for origin, ok := range map[string]bool{
		"*": true, "http://localhost": true, "https://a.example:8443": true, "example.com": false, "https://a.example/": false, "ws://a.example": false,
		"https://": false, "https://user@a.example": false, "": false, "http://%zz": false, "null": false, "http://localhost:443": true,
		// Browsers never send these.
		"https://a.example:443": false, "http://[::1]:80": false, "https://*.example.com": false, "https://m\u00fcller.example": false,
		"https://a.example:": false, "http://:8080": false, "https://a.example:99999": false, "https://a.example:0444": false, "http://[::1]": true,
	} {
		if err := CheckOrigin(origin); (err == nil) != ok {
			t.Errorf("%q: %v", origin, err)
		}
	}
}

func TestWebSocket_PingsAreAnswered(t *testing.T) {
	t.Parallel()
	s, secure := serveTLS(t, newFakeEngine(1), func(o *Options) { o.WSAddr, o.WSOrigins = "127.0.0.1:0", []string{"*"} })
	for _, p := range []*peer{connectWS(t, serveWS(t, newFakeEngine(1), nil), nil), connectWS(t, s, secure)} {
		ws := p.conn.(*wsStream).ws
		ws.CloseRead(t.Context()) // it takes the pongs
		for range 3 {
			if err := ws.Ping(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// Clients ping while they are busy with what they have read: the pong may have to wait, but their requests must not.
func TestWebSocket_BlockedPongDoesNotDelayRequests(t *testing.T) {
	t.Parallel()
	e := holdHeartbeats(newFakeEngine(1))
	s := serveWS(t, e, nil)
	p := connectWS(t, s, nil)
	c := subscribed(t, p, e)
	for full := 0; full < 3; { // for a while, nothing leaves
		before := c.Outstanding()
		for c.Outstanding() <= port.OutboundPause {
			c.Push(msgFrame(1, 100_000))
			c.Flush()
		}
		time.Sleep(20 * time.Millisecond)
		if full++; c.Outstanding() < before {
			full = 0
		}
	}
	const ping = "\x89\x82\x00\x00\x00\x00hi"
	if _, err := p.conn.(*wsStream).nc.Write([]byte(ping)); err != nil {
		t.Fatal(err)
	}
	p.send((&protocol.Heartbeat{}).AppendFrame(nil))
	e.takeHeld(t, 1)
}

func TestWebSocket_FailedHandshakesAreCounted(t *testing.T) {
	t.Parallel()
	s, _ := serveTLS(t, newFakeEngine(1), func(o *Options) { o.WSAddr, o.WSOrigins = "127.0.0.1:0", []string{"*"} })
	for _, hello := range []string{"", "\x16\x03\x01\x00\x05hello", "GET / HTTP/1.1\r\nHost: a\r\n\r\n"} {
		nc, err := net.Dial("tcp", s.WSAddr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer nc.Close()
		if _, err := nc.Write([]byte(hello)); err != nil {
			t.Fatal(err)
		}
		if hello == "" { // a probe
			_ = nc.Close()
		}
	}
	awaitStats(t, s, "two are counted, and all are gone", func(st Stats) bool {
		return st.TLSFailures == 2 && st.Connections == 0
	})
}

func TestWebSocket_AnErrorArrivesBeforeTheEnd(t *testing.T) {
	t.Parallel()
	s := serveWS(t, newFakeEngine(1), nil)
	p := connectWS(t, s, nil)
	p.send([]byte{0, 0, 0, 1, 0xFE})
	p.expectErr(protocol.CodeUnknownOp, 0xFE)
	p.expectEOF()
	awaitStats(t, s, "nothing is left", func(st Stats) bool { return st.Connections == 0 })

	p = connectWS(t, s, nil)
	if err := p.conn.(*wsStream).ws.Write(t.Context(), websocket.MessageText, []byte("hello")); err != nil {
		t.Fatal(err)
	}
	if _, err := p.next(); err == nil {
		t.Error("text was answered")
	}
	awaitStats(t, s, "nothing is left of who sends text", func(st Stats) bool { return st.Connections == 0 })

	p = connectWS(t, s, nil)
	const endless = "\x81\xFF\x00\x00\x00\xFF\x00\x00\x00\x00\x01\x02\x03\x04" // the beginning of a masked text message of a TiB
	if _, err := p.conn.(*wsStream).nc.Write([]byte(endless)); err != nil {
		t.Fatal(err)
	}
	awaitStats(t, s, "nothing is left of who begins a text and says no more", func(st Stats) bool {
		return st.Connections == 0
	})
}

func TestWebSocket_IncompleteRequestIsClosed(t *testing.T) {
	t.Parallel()
	s := serveWS(t, newFakeEngine(1), func(o *Options) { o.AuthTimeout = 50 * time.Millisecond })
	for _, start := range []string{"", "GET / HTTP/1.1\r\n", "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 1000000\r\n\r\n"} {
		nc, err := net.Dial("tcp", s.WSAddr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer nc.Close()
		if _, err := nc.Write([]byte(start)); err != nil {
			t.Fatal(err)
		}
	}
	awaitStats(t, s, "all three were accepted, and closed", func(st Stats) bool {
		return st.Accepted >= 3 && st.Connections == 0
	})
}

func TestWebSocket_ShutdownAnswersAndLeavesNothing(t *testing.T) {
	t.Parallel()
	s := serveWS(t, newFakeEngine(1), func(o *Options) { o.Linger = 50 * time.Millisecond })
	silent, err := net.Dial("tcp", s.WSAddr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	checkGracefulShutdown(t, s, func() *peer { return connectWS(t, s, nil) })
}

func TestWebSocket_ClientThatNeverReadsIsClosed(t *testing.T) {
	t.Parallel()
	e := holdHeartbeats(newFakeEngine(1))
	s := serveWS(t, e, shortReadTimeouts)
	pushUntilClosed(t, s, e, connectWS(t, s, nil))
}

func TestWebSocket_ConnectionsCountBeforeTheyHaveSaidAnything(t *testing.T) {
	t.Parallel()
	s := serveWS(t, newFakeEngine(1), func(o *Options) { o.MaxConnections, o.AuthTimeout = 2, await.Limit })
	connect(t, s)
	first, err := net.Dial("tcp", s.WSAddr().String())
	if err != nil {
		t.Fatal(err)
	}
	awaitStats(t, s, "it counts", func(st Stats) bool { return st.Connections == 2 })
	refused := dial(t, s)
	refused.send(connectFrame("t"))
	refused.expectErr(protocol.CodeBackpressure, protocol.OpConnect)
	refused.expectEOF()
	dialWS(t, s, nil, "").expectEOF()
	_ = first.Close()
	awaitStats(t, s, "there is room again", func(st Stats) bool { return st.Connections == 1 })
	connectWS(t, s, nil)
}

func TestWebSocket_APublishCutAtAnyByteIsIntactOrAbsent(t *testing.T) {
	t.Parallel()
	const value = "a value that spans two WebSocket frames"
	var stored atomic.Int64
	e := newFakeEngine(1)
	e.onPub = func(got []byte) {
		stored.Add(1)
		if string(got) != value {
			t.Errorf("stored %q", got)
		}
	}
	s := serveWS(t, e, nil)
	masked := func(first byte, payload []byte) []byte {
		key := []byte{1, 2, 3, 4}
		frame := append([]byte{first, 0x80 | byte(len(payload))}, key...)
		for i, b := range payload {
			frame = append(frame, b^key[i%len(key)])
		}
		return frame
	}
	const binaryFragment, finalFragment = 0x02, 0x80
	pubs := pubFrame(pubFrame(nil, 1, []byte(value)), 2, []byte(value))
	split := len(pubs)/2 - 10 // inside the first value
	wire := append(masked(binaryFragment, pubs[:split]), masked(finalFragment, pubs[split:])...)
	for n := range len(wire) + 1 {
		nc := connectWS(t, s, nil).conn.(*wsStream).nc
		if _, err := nc.Write(wire[:n]); err != nil {
			t.Fatal(err)
		}
		_ = nc.Close()
	}
	awaitStats(t, s, "the uncut message is stored and all connections are closed", func(st Stats) bool {
		return stored.Load() >= 2 && st.Connections == 0
	})
}

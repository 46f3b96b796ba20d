package native

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/protocol"
)

// The topics of accessRig.
const (
	ordersID = iota + 1
	payrollID
	lettersID
)

// accessRig is a server with an auth file and every transport. It is its own engine, which accepts whatever reaches it.
type accessRig struct {
	*fakeEngine
	t      *testing.T
	srv    *Server
	access *access.Controller
	secure *tls.Config

	state   sync.Mutex
	topics  map[uint16]*port.Topic
	reached []job
	reply   []byte // to the next request, in place of OK; empty for none at all
	log     bytes.Buffer
}

// newAccessRig takes the JSON members of each user by name. A user's token is its name, and the token "static" has full
// rights.
func newAccessRig(t *testing.T, users map[string]string, withTLS bool, changes ...func(*Options)) *accessRig {
	r := &accessRig{fakeEngine: newFakeEngine(1), t: t, topics: map[uint16]*port.Topic{
		ordersID: {Name: "orders.eu"}, payrollID: {Name: "payroll"}, lettersID: {Name: "$dlq.billing"},
	}}
	r.hold = func(job) bool { return false } // some requests stay unanswered
	r.access = access.New(access.Options{TokenDigests: []access.Digest{sha256.Sum256([]byte("static"))}, Logger: slog.New(slog.NewTextHandler(r, nil))})
	r.setUsers(users)
	r.srv = serveWS(t, r.fakeEngine, func(o *Options) {
		o.Handler, o.Access = r, r.access
		for _, change := range changes {
			change(o)
		}
		if withTLS {
			ca := testca.New(t)
			o.TLS, o.TLSOptional = &tls.Config{Certificates: []tls.Certificate{ca.Pair("broker")}}, true
			r.secure = &tls.Config{RootCAs: ca.Pool, ServerName: "localhost"}
		}
	})
	return r
}

func (r *accessRig) setUsers(users map[string]string) {
	r.t.Helper()
	var list []string
	for name, members := range users {
		list = append(list, fmt.Sprintf(`{"name": %q, "token_digests": ["%x"], %s}`, name, sha256.Sum256([]byte(name)), members))
	}
	rules, err := access.Parse([]byte(`{"users": [` + strings.Join(list, ",") + `]}`))
	if err != nil {
		r.t.Fatal(err)
	}
	r.access.Update(rules)
}

const httpCaller = "192.0.2.7:4711"

// login connects with version 2.
func (r *accessRig) login(transport, token string) *peer {
	r.t.Helper()
	var p *peer
	switch transport {
	case transportTCP:
		p = dial(r.t, r.srv)
	case transportWS, transportWSS:
		p = dialWS(r.t, r.srv, r.secure, testOrigin)
	case transportTLS:
		p = dial(r.t, r.srv)
		conn := tls.Client(p.tcp(), r.secure)
		p.conn, p.r = conn, bufio.NewReader(conn)
	case transportHTTP:
		conn, err := r.srv.LocalDialer(httpCaller)(r.t.Context(), "tcp", "ignored")
		if err != nil {
			r.t.Fatal(err)
		}
		r.t.Cleanup(func() { _ = conn.Close() })
		p = &peer{t: r.t, conn: conn.(*net.UnixConn), r: bufio.NewReader(conn)}
	}
	p.send((&protocol.Connect{Version: protocol.WireVersion2, Token: []byte(token)}).AppendFrame(nil))
	p.expect(offered.AppendOK(nil))
	return p
}

// ask sends a request and returns the code of the response and what reached the engine.
func (r *accessRig) ask(p *peer, frame []byte) (protocol.ErrorCode, []job) {
	r.t.Helper()
	p.send(frame)
	response, err := p.next()
	if err != nil {
		r.t.Fatal(err)
	}
	return errorCode(response), r.takeReached()
}

func (r *accessRig) takeReached() []job {
	r.state.Lock()
	defer r.state.Unlock()
	reached := r.reached
	r.reached = nil
	return reached
}

func (r *accessRig) want(p *peer, frame []byte, code protocol.ErrorCode) []job {
	r.t.Helper()
	got, reached := r.ask(p, frame)
	if got != code {
		r.t.Fatalf("%v: got %s, want %s", protocol.Op(frame[protocol.LengthSize]), got.Name(), code.Name())
	}
	return reached
}

func (r *accessRig) replyWith(frame []byte) {
	r.state.Lock()
	defer r.state.Unlock()
	r.reply = frame
}

// Write takes the audit log.
func (r *accessRig) Write(b []byte) (int, error) {
	r.state.Lock()
	defer r.state.Unlock()
	return r.log.Write(b)
}

func (r *accessRig) takeLog() string {
	r.state.Lock()
	defer r.state.Unlock()
	defer r.log.Reset()
	return r.log.String()
}

func (r *accessRig) TopicByID(id uint16) (*port.Topic, bool) {
	r.state.Lock()
	defer r.state.Unlock()
	t, ok := r.topics[id]
	return t, ok
}

func (*accessRig) Handshake() protocol.ConnectResult { return offered }
func (r *accessRig) NewIngress() Ingress             { return r }
func (*accessRig) ClientClosed(port.Client)          {}
func (*accessRig) Interrupt(port.Client)             {}
func (*accessRig) Flush() bool                       { return false }
func (*accessRig) Lend()                             {}

// Publish records the topic id as the payload, and so does PublishBatch.
func (r *accessRig) Publish(c port.Client, req uint64, p *protocol.Pub) {
	r.Request(c, req, protocol.OpPub, binary.BigEndian.AppendUint16(nil, p.TopicID))
}

func (r *accessRig) PublishOwned(c port.Client, req uint64, p *protocol.Pub, own port.Releaser) {
	r.Publish(c, req, p)
	own.Release()
}

func (r *accessRig) PublishBatch(c port.Client, req uint64, p *protocol.PubBatch, own port.Releaser) {
	r.Request(c, req, protocol.OpPubBatch, binary.BigEndian.AppendUint32(nil, p.TopicID))
	if own != nil {
		own.Release()
	}
}

func (r *accessRig) Request(c port.Client, req uint64, op protocol.Op, payload []byte) {
	r.state.Lock()
	r.reached = append(r.reached, job{c: c, req: req, op: op, payload: bytes.Clone(payload)})
	reply := r.reply
	r.reply = nil
	r.state.Unlock()
	if reply == nil {
		reply = protocol.AppendOKEmpty(nil, op)
	}
	if len(reply) > 0 {
		c.Complete(req, reply)
	}
}

package admin

import (
	"bufio"
	"bytes"
	"context"
	"net"
	"sync/atomic"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// frameCutter drops the first matching frame, in either direction, and closes its connection.
type frameCutter struct {
	prefix []byte // the op and the start of the payload
	fired  atomic.Bool
}

func (c *frameCutter) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	broker, err := new(net.Dialer).DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	near, far := net.Pipe()
	go c.relay(broker, far)
	go c.relay(far, broker)
	return near, nil
}

func (c *frameCutter) relay(to, from net.Conn) {
	defer to.Close()
	defer from.Close()
	frames := bufio.NewScanner(from)
	frames.Split(func(data []byte, _ bool) (int, []byte, error) {
		n, ok, err := protocol.FrameLen(data)
		if !ok || n > len(data) {
			return 0, nil, err
		}
		return n, data[:n], nil
	})
	for frames.Scan() {
		if bytes.HasPrefix(frames.Bytes()[protocol.LengthSize:], c.prefix) && !c.fired.Swap(true) {
			return
		}
		if _, err := to.Write(frames.Bytes()); err != nil {
			return
		}
	}
}

// A lost ACK must be repeated. If only its response is lost, the dead letter is never delivered again.
func TestRedrive_SurvivesTheLossOfAnAckOrItsResponse(t *testing.T) {
	t.Parallel()
	cluster := site.Start(t, site.Options{Nodes: 3})
	follower := cluster.Nodes[(cluster.Leader()+1)%3].ClientAddr
	request, response := []byte{byte(protocol.OpAck)}, []byte{byte(protocol.OpOK), byte(protocol.OpAck)}
	oldest := admin.RedriveOptions{Limit: 1}
	aboveFloor := admin.RedriveOptions{Filter: admin.Filter{Key: []byte("k1")}}
	for name, c := range map[string]struct {
		lost []byte
		opts admin.RedriveOptions
		left string
	}{
		"request":              {request, oldest, "k1k2"},
		"response":             {response, oldest, "k1k2"},
		"request-above-floor":  {request, aboveFloor, "k0k2"},
		"response-above-floor": {response, aboveFloor, "k0k2"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := dial(t, follower)
			r.createTopic(name, 1)
			r.deadLetter(name, name, 0, 0, 0)

			cutter := &frameCutter{prefix: c.lost}
			lossy := dial(t, follower, client.WithDialer(cutter.dial))
			lossy.wantRedrive(name, c.opts, admin.RedriveResult{Redriven: 1, Left: 2})
			r.equal("a frame was dropped", cutter.fired.Load(), true)
			r.wantKeys(name, admin.Filter{NotRedriven: true}, c.left)
			r.wantRedrive(name, admin.RedriveOptions{}, admin.RedriveResult{Redriven: 2})
		})
	}
}

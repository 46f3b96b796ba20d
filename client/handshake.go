package client

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// openLink connects to addr and authenticates, within timeout. Every connection negotiates its own protocol version, because the nodes of
// a cluster are upgraded one at a time.
func (c *Client) openLink(caller context.Context, addr string, timeout time.Duration) (*link, error) {
	ctx, cancel := context.WithTimeout(caller, timeout)
	defer cancel()
	l, err := connect(ctx, &c.cfg, addr, timeout, protocol.WireVersion2)
	if errors.Is(err, protocol.CodeUnsupportedVersion) {
		l, err = connect(ctx, &c.cfg, addr, timeout, protocol.WireVersion)
	}
	if err == nil {
		if err = c.nodes.checkCluster(l); err == nil {
			return l, nil
		}
		l.close()
	}
	switch { // only the end of the caller's context is to look like one
	case caller.Err() != nil:
		err = caller.Err()
	case ctx.Err() != nil:
		err = fmt.Errorf("no response within %v: %w", timeout, os.ErrDeadlineExceeded)
	}
	return nil, fmt.Errorf("connect to %s: %w", addr, err)
}

// connect opens one connection with the given protocol version.
func connect(ctx context.Context, cfg *config, addr string, timeout time.Duration, version uint8) (*link, error) {
	nc, err := cfg.dial(ctx, "tcp", addr)
	if err == nil && cfg.tls != nil {
		nc, err = secure(ctx, cfg.tls, nc, addr)
	}
	if err != nil {
		return nil, err
	}
	l := &link{nc: nc, addr: addr, silence: timeout, buf: make([]byte, readBuffer)}
	defer context.AfterFunc(ctx, l.close)()
	request := protocol.Connect{Version: version, Token: cfg.token}
	if cfg.localShares && version == protocol.WireVersion2 {
		request.Flags = protocol.ConnectFlagRoutes
	}
	result, err := l.roundTrip(protocol.OpConnect, request.AppendFrame(nil))
	// A version 1 server that ignores the version, such as an application's mock, sends an empty result.
	if l.v2 = version == protocol.WireVersion2 && len(result) > 0; l.v2 && err == nil {
		err = l.broker.Decode(result)
	}
	if err != nil {
		l.close()
		return nil, err
	}
	l.silence = cfg.silence
	return l, nil
}

// checkCluster learns the cluster id from the addresses given to Dial, where a restore may change it, and refuses any other address that
// reports a different one. A version 1 broker reports none; see unlistedHints. A pinned id never changes this way.
func (n *nodes) checkCluster(l *link) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	var none [16]byte
	switch id := l.broker.ClusterID; {
	case n.pinned:
		if id != n.cluster {
			return fmt.Errorf("the node belongs to another cluster (id %x, expected %x): check the replica group's addresses", id, n.cluster)
		}
	case slices.Contains(n.addrs, l.addr):
		if id != none {
			n.cluster = id
		}
	case l.v2 && n.cluster != none && id != n.cluster:
		return fmt.Errorf("the advertised leader address reaches another cluster (id %x, expected %x): "+
			"give the client an address for every node", id, n.cluster)
	}
	return nil
}

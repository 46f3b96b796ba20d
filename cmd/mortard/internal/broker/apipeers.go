package broker

import (
	"bytes"
	"context"
	"errors"
	"strconv"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/net/gateway/httpapi"
)

// apiPeers is the HTTP API's way to the other nodes. exposed is httpapi.Peers.Exposed.
func (s *source) apiPeers(exposed bool) httpapi.Peers {
	return httpapi.Peers{
		Self: s.nodeID, Exposed: exposed,
		Leader: func() int {
			if n := s.clusterNode(); n != nil {
				if id, err := strconv.Atoi(n.Status().ReferralName); err == nil {
					return id
				}
			}
			return -1
		},
		Call: func(ctx context.Context, id int, request []byte) ([]byte, error) {
			n := s.clusterNode()
			if n == nil {
				return nil, errors.New("this node is starting")
			}
			return n.transport.Call(ctx, config.ReplicaID(id), request)
		},
	}
}

// serveCall serves the requests that other nodes relay for their HTTP API, or forward for their Kafka listener.
func (s *source) serveCall(ctx context.Context, request []byte) ([]byte, bool) {
	if !bytes.HasPrefix(request, []byte(httpapi.RelayPrefix)) {
		return s.serveForwarded(ctx, request)
	}
	if api := s.api.Load(); api != nil {
		return api.ServeRelayed(ctx, request)
	}
	return nil, false
}

package broker

import (
	"context"
	"errors"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/net/kafka"
	"github.com/mortarmq/mortarmq/net/peer"
)

// kafkaCluster is the Kafka listener's way to the other nodes. It uses the peer connections, so it needs no
// credentials or certificates of its own.
type kafkaCluster struct{ transport *peer.Transport }

// Peers implements kafka.Cluster.
func (k kafkaCluster) Peers() (peers []kafka.Peer) {
	for _, n := range k.transport.Neighbors() {
		current := n.Status != nil && n.Status.Healthy
		peers = append(peers, kafka.Peer{ID: int(n.ID) - 1, Connected: n.Connected, Current: current})
	}
	return peers
}

// Forward implements kafka.Cluster.
func (k kafkaCluster) Forward(ctx context.Context, node int, request []byte) ([]byte, error) {
	response, err := k.transport.Call(ctx, config.ReplicaID(node), request)
	if errors.Is(err, peer.ErrDeclined) {
		err = kafka.ErrDeclined
	}
	return response, err
}

// serveForwarded serves the Kafka requests that other nodes forward.
func (s *source) serveForwarded(ctx context.Context, request []byte) ([]byte, bool) {
	if srv := s.kafka.Load(); srv != nil {
		return srv.ServeForwarded(ctx, request)
	}
	return nil, false
}

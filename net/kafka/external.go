package kafka

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/net/internal/portpause"
)

// ErrExternalPort is wrapped in the error that Listen returns if it cannot listen on Options.ExternalAddr.
var ErrExternalPort = errors.New("opening the external Kafka port")

// externalPort is a second listener, for clients on another network. It differs from the main listener only in the
// broker addresses that its clients are told.
type externalPort struct {
	listener  *portpause.Listener // nil if Options.ExternalAddr is empty
	endpoints atomic.Pointer[[]endpoint]
}

func (p *externalPort) open(o Options) error {
	if err := p.setEndpoints(o); err != nil || o.ExternalAddr == "" {
		return err
	}
	l, err := portpause.Listen(o.ExternalAddr)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrExternalPort, err)
	}
	p.listener = l
	return nil
}

func (p *externalPort) close() {
	if p.listener != nil {
		_ = p.listener.Close()
	}
}

func (p *externalPort) setEndpoints(o Options) error {
	if o.ExternalAddr == "" {
		return nil
	}
	o.Nodes = slices.Clone(o.Nodes)
	for i, n := range o.Nodes {
		o.Nodes[i].Addr = n.ExternalAddr
	}
	endpoints, err := o.validateAndParseNodes()
	if err != nil {
		return fmt.Errorf("external addresses: %w", err)
	}
	p.endpoints.Store(&endpoints)
	return nil
}

// rewriteAddresses replaces the internal broker addresses in the leader's response with the external ones. It fails if
// the response lists brokers of a secondary, whose external addresses this node does not know. That happens if this
// node has not learned yet that its replica group has joined a Kafka cluster.
func (p *externalPort) rewriteAddresses(h requestHeader, response []byte) ([]byte, error) {
	if key := kmsg.Key(h.key); key != kmsg.Metadata && key != kmsg.DescribeCluster {
		return response, nil
	}
	resp := kmsg.ResponseForKey(h.key)
	resp.SetVersion(h.version)
	if !readResponse(response, resp) {
		return nil, errors.New("the leader's response is malformed")
	}
	switch resp := resp.(type) {
	case *kmsg.MetadataResponse:
		for i, b := range resp.Brokers {
			if b.NodeID >= kafkahome.BrokersPerSlot {
				return nil, errDataIncomplete
			}
			resp.Brokers[i].Host, resp.Brokers[i].Port = p.externalAddrOf(b.NodeID)
		}
	case *kmsg.DescribeClusterResponse:
		for i, b := range resp.Brokers {
			if b.NodeID >= kafkahome.BrokersPerSlot {
				return nil, errDataIncomplete
			}
			resp.Brokers[i].Host, resp.Brokers[i].Port = p.externalAddrOf(b.NodeID)
		}
	}
	return appendResponse(nil, h, resp), nil
}

func (p *externalPort) externalAddrOf(id int32) (host string, port int32) {
	for _, n := range *p.endpoints.Load() {
		if n.id == id {
			return n.host, n.port
		}
	}
	return "", -1 // not expected: all nodes of a cluster have the same list of ids
}

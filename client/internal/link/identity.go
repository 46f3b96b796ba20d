package link

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/internal/waits"
	"github.com/mortarmq/mortarmq/protocol"
)

// clusterID identifies the data of a replica group. It is zero for a node that has none yet.
type clusterID = [16]byte

// clusterIdentity decides which cluster a Link belongs to: the first that it reaches, until that cluster has moved.
//
// A restore from a backup gives a cluster a new id, but a stale address may lead to an unrelated cluster, and nodes
// that do not respond may only be down. So another cluster at a configured address counts as the successor in just two
// cases:
//
//   - A final backup has fenced the Link's cluster.
//   - Most of the configured addresses lead to the other cluster, and none leads to the Link's.
type clusterIdentity struct {
	id       clusterID
	isPinned bool // id came from a route, and every node must report it
	isFenced bool
	// foundAt has the result of the last attempt at each configured address. An attempt that failed leaves no entry.
	foundAt map[string]clusterID
}

// admit returns an error if conn reaches the wrong cluster. With mayMove, it adopts a successor.
func (c *clusterIdentity) admit(conn *Conn, configured []string, mayMove bool) error {
	found, isConfigured := conn.BrokerInfo.ClusterID, slices.Contains(configured, conn.Addr)
	if isConfigured {
		c.foundAt[conn.Addr] = found
	}
	switch {
	case found == c.id:
		return nil
	case c.isPinned:
		return otherClusterError("the node belongs to", found, c.id, "check the replica group's addresses")
	case !isConfigured && c.id != clusterID{}:
		return otherClusterError("the advertised leader address reaches", found, c.id,
			"give the client an address for every node")
	case !isConfigured, found == clusterID{}:
		return nil
	case c.id == clusterID{}, mayMove && c.isSucceededBy(found, configured):
		c.id, c.isFenced = found, false
		return nil
	default:
		return otherClusterError("the node belongs to", found, c.id,
			"restart the client with the addresses of only the cluster that it should use")
	}
}

func (c *clusterIdentity) isSucceededBy(other clusterID, configured []string) bool {
	if c.isFenced {
		return true
	}
	count := 0
	for _, addr := range configured {
		switch c.foundAt[addr] {
		case c.id:
			return false
		case other:
			count++
		}
	}
	return 2*count > len(configured)
}

func otherClusterError(subject string, found, expected clusterID, remedy string) error {
	return fmt.Errorf("%s another cluster (id %x, expected %x): %s", subject, found, expected, remedy)
}

// isFenceRefusal reports whether a frame says that a final backup has fenced the cluster. Only its text does.
func isFenceRefusal(op protocol.Op, payload []byte) bool {
	return op == protocol.OpErr && bytes.Contains(payload, []byte(waits.FencedText))
}

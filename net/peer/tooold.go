package peer

import (
	"fmt"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/internal/logevent"
)

// TooOldMessage tells an operator what to do about a node whose protocol version is below peerwire.OldestVersion.
func TooOldMessage(node string) string {
	return fmt.Sprintf("node %s runs a release older than %[2]s and is refused: upgrade every node to %[2]s first, "+
		"or stop all nodes and then upgrade them", node, peerwire.OldestRelease)
}

// refuseTooOld notes that a peer is too old, and returns its refusal. It logs once, however often the peer tries.
func (t *Transport) refuseTooOld(id replica.NodeID, version uint8) error {
	message := TooOldMessage(t.nodeName(id))
	if !t.links[id].tooOld.Swap(true) {
		t.log.Error(message, logevent.PeerTooOld.Attr(), "peer", t.nodeName(id), "version", version)
	}
	return newRefusal(refusedVersion, "%s", message)
}

package peer

import (
	"encoding/binary"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/engine/peerwire"
	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/internal/logevent"
)

// clientLen is the length of a client address in HELLO without its text.
const clientLen = 3

// appendClients appends the client addresses to a HELLO, which never gets longer than any version reads. One that there is no room for
// has the length 0: it isn't told.
func appendClients(b []byte, clients map[replica.NodeID]string) []byte {
	if len(clients) == 0 {
		return b
	}
	longest := min((maxHandshakeBody-helloLen-1)/len(clients)-clientLen, math.MaxUint8)
	b = append(b, uint8(len(clients)))
	for _, id := range slices.Sorted(maps.Keys(clients)) {
		addr := clients[id]
		if len(addr) > longest {
			addr = ""
		}
		b = binary.BigEndian.AppendUint16(b, uint16(id))
		b = append(append(b, uint8(len(addr))), addr...)
	}
	return b
}

// decodeClients takes apart what appendClients has appended; nil if that was nothing. What follows is a later version's.
func decodeClients(b []byte) (map[replica.NodeID]string, error) {
	if len(b) == 0 {
		return nil, nil
	}
	clients := make(map[replica.NodeID]string)
	n, b := b[0], b[1:]
	for range n {
		if len(b) < clientLen || len(b) < clientLen+int(b[2]) {
			return nil, fmt.Errorf("%w: client addresses", peerwire.ErrBody)
		}
		end := clientLen + int(b[2])
		clients[replica.NodeID(binary.BigEndian.Uint16(b))] = string(b[clientLen:end])
		b = b[end:]
	}
	return clients, nil
}

// compareClients logs where the peer names other client addresses than this node does, once until that changes: everything works,
// until a client is sent to the wrong one.
func (l *link) compareClients(theirs map[replica.NodeID]string) {
	ours := l.t.addrs.Load().clients
	if len(theirs) == 0 || len(ours) == 0 {
		return // an older version doesn't tell
	}
	all := maps.Clone(theirs)
	maps.Copy(all, ours)
	var differ []string
	for _, id := range slices.Sorted(maps.Keys(all)) {
		here, known := ours[id]
		there, told := theirs[id]
		if here != there && (there != "" || !told) {
			differ = append(differ, fmt.Sprintf("client_addr of node %s is %s on node %s, %s on node %s",
				l.t.name(id), quoted(here, known), l.t.name(l.t.opt.Self), quoted(there, told), l.t.name(l.id)))
		}
	}
	text := strings.Join(differ, "; ")
	if text != "" && text != l.differ {
		l.t.log.Warn("two nodes have different peers, so clients may be sent to a wrong address: write the same peers on all nodes",
			logevent.PeerConfigMismatch.Attr(), "peer", l.t.name(l.id), "difference", text)
	}
	l.differ = text
}

func quoted(addr string, named bool) string {
	if !named {
		return "missing"
	}
	return fmt.Sprintf("%q", addr)
}

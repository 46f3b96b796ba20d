package peer

import (
	"encoding/binary"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/internal/logevent"
)

// clientAddrHeaderLen is the length of a client address in HELLO without its text.
const clientAddrHeaderLen = 3

// appendClientAddrs appends the client addresses to a HELLO. An address that could take the HELLO beyond
// maxHandshakeBodyBytes, the limit of every version, is sent with length 0.
func appendClientAddrs(b []byte, clients map[replica.NodeID]string) []byte {
	if len(clients) == 0 {
		return b
	}
	longest := min((maxHandshakeBodyBytes-helloLen-1)/len(clients)-clientAddrHeaderLen, math.MaxUint8)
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

// decodeClientAddrs decodes the output of appendClientAddrs, or returns nil if b is empty. It ignores trailing bytes,
// which a later version may add.
func decodeClientAddrs(b []byte) (map[replica.NodeID]string, error) {
	if len(b) == 0 {
		return nil, nil
	}
	clients := make(map[replica.NodeID]string)
	n, b := b[0], b[1:]
	for range n {
		if len(b) < clientAddrHeaderLen || len(b) < clientAddrHeaderLen+int(b[2]) {
			return nil, fmt.Errorf("%w: client addresses", peerwire.ErrBody)
		}
		end := clientAddrHeaderLen + int(b[2])
		clients[replica.NodeID(binary.BigEndian.Uint16(b))] = string(b[clientAddrHeaderLen:end])
		b = b[end:]
	}
	return clients, nil
}

// warnOnClientAddrMismatch logs a warning if the peer's client addresses differ from this node's, once for each
// distinct difference. Such a mistake otherwise goes unnoticed until a client is sent to the wrong address.
func (l *link) warnOnClientAddrMismatch(theirs map[replica.NodeID]string) {
	ours := l.t.addrs.Load().clients
	if len(theirs) == 0 || len(ours) == 0 {
		return
	}
	all := maps.Clone(theirs)
	maps.Copy(all, ours)
	var differ []string
	for _, id := range slices.Sorted(maps.Keys(all)) {
		here, known := ours[id]
		there, reported := theirs[id]
		if here != there && (there != "" || !reported) {
			differ = append(differ, fmt.Sprintf("client_addr of node %s is %s on node %s, %s on node %s",
				l.t.nodeName(id), quoteOrMissing(here, known), l.t.nodeName(l.t.opt.Self), quoteOrMissing(there, reported), l.t.nodeName(l.peerID)))
		}
	}
	text := strings.Join(differ, "; ")
	if text != "" && text != l.loggedAddrMismatch {
		l.t.log.Warn("two nodes have different peers, so clients may be sent to a wrong address: write the same peers on all nodes",
			logevent.PeerConfigMismatch.Attr(), "peer", l.t.nodeName(l.peerID), "difference", text)
	}
	l.loggedAddrMismatch = text
}

func quoteOrMissing(addr string, named bool) string {
	if !named {
		return "missing"
	}
	return fmt.Sprintf("%q", addr)
}

package peer

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
)

// The layout of the handshake, shown in the package comment, must never change. A later version may append fields to
// HELLO and CHALLENGE; an older node ignores them but includes them in the proofs.
const (
	handshakeVersion      = 0
	firstVersion          = 1 // of the protocol
	nonceLen              = 32
	proofLen              = sha256.Size
	helloLen              = 60
	refuseHeaderLen       = 4
	maxHandshakeBodyBytes = 512
	maxRefusalTextBytes   = 256
)

// The reasons of a REFUSE.
const (
	refusedVersion   = 1 // there is no version that both speak
	refusedWrongNode = 2 // the dialer or its intended target is not the expected node
	refusedSecret    = 3
	refusedCluster   = 4
	refusedLogCount  = 5
	refusedPlaintext = 6 // the connection must have TLS
)

// The reasons why a handshake is refused, for errors.Is. Both ends see the same one.
var (
	ErrVersion = errors.New("the nodes have no version of the peer protocol in common")
	ErrNode    = errors.New("the node is not a member of this cluster")
	ErrSecret  = errors.New("the nodes do not share a secret")
	ErrCluster = errors.New("the nodes belong to different clusters")
	ErrLogs    = errors.New("the nodes have different numbers of logs")
	ErrPlain   = errors.New("the node accepts only TLS connections")
)

var refusalErrors = map[uint16]error{
	refusedVersion: ErrVersion, refusedWrongNode: ErrNode, refusedSecret: ErrSecret, refusedCluster: ErrCluster, refusedLogCount: ErrLogs,
	refusedPlaintext: ErrPlain,
}

// refusalError is a handshake failure with a REFUSE code. It is sent to the other node.
type refusalError struct {
	code uint16
	text string
}

func (r *refusalError) Error() string { return r.text }
func (r *refusalError) Unwrap() error { return refusalErrors[r.code] }

func newRefusal(code uint16, format string, args ...any) error {
	return &refusalError{code, fmt.Sprintf(format, args...)}
}

// authenticatedConn is a connection whose handshake is complete.
type authenticatedConn struct {
	conn          net.Conn
	from          replica.NodeID
	link          linkID
	peer          Peer
	checksumSeeds struct{ in, out uint64 } // seeds of the checksums

	clientAddrs map[replica.NodeID]string // the dialer's Options.ClientAddrs; nil on the dialing side
}

// hello is the body of a HELLO or CHALLENGE, in which a node describes itself. The proofs are computed over raw.
type hello struct {
	minVersion, maxVersion uint8 // of a CHALLENGE: the chosen version, twice
	linkID
	from, to                      replica.NodeID
	logCount                      uint16
	featureLevel, maxFeatureLevel uint8
	cluster                       replica.ClusterID
	clientAddrs                   map[replica.NodeID]string // HELLO only: the acceptor reveals as little as possible before the proof
	encoded                       []byte
}

// encode encodes h into h.encoded, with a fresh nonce.
func (h *hello) encode() {
	b := make([]byte, 0, helloLen)
	b = append(b, h.minVersion, h.maxVersion, byte(h.lane), h.index)
	b = binary.BigEndian.AppendUint16(b, uint16(h.from))
	b = binary.BigEndian.AppendUint16(b, uint16(h.to))
	b = binary.BigEndian.AppendUint16(b, h.logCount)
	b = append(b, h.featureLevel, h.maxFeatureLevel)
	b = append(b, h.cluster[:]...)
	var nonce [nonceLen]byte
	_, _ = rand.Read(nonce[:]) // never fails
	h.encoded = appendClientAddrs(append(b, nonce[:]...), h.clientAddrs)
}

// decode parses raw and keeps a reference to it.
func (h *hello) decode(k peerwire.Kind, raw []byte) error {
	if len(raw) < helloLen {
		return fmt.Errorf("%v has %d bytes, expected at least %d", k, len(raw), helloLen)
	}
	clients, err := decodeClientAddrs(raw[helloLen:])
	if err != nil {
		return fmt.Errorf("%v: %w", k, err)
	}
	*h = hello{
		minVersion: raw[0], maxVersion: raw[1], linkID: linkID{peerwire.Lane(raw[2]), raw[3]},
		featureLevel: raw[10], maxFeatureLevel: raw[11],
		from: replica.NodeID(binary.BigEndian.Uint16(raw[4:])), to: replica.NodeID(binary.BigEndian.Uint16(raw[6:])),
		logCount: binary.BigEndian.Uint16(raw[8:]), cluster: replica.ClusterID(raw[12 : 12+len(h.cluster)]), clientAddrs: clients, encoded: raw,
	}
	return nil
}

// computeProof returns the HMAC of the HELLO and CHALLENGE bodies. The label differs by direction, so that one side's
// proof cannot be used as the other's.
func computeProof(secret []byte, label string, hello, challenge []byte) [proofLen]byte {
	mac := hmac.New(sha256.New, secret)
	_, _ = io.WriteString(mac, label)
	var size [4]byte
	binary.BigEndian.PutUint32(size[:], uint32(len(hello)))
	_, _ = mac.Write(size[:])
	_, _ = mac.Write(hello)
	_, _ = mac.Write(challenge)
	return [proofLen]byte(mac.Sum(nil))
}

// These labels distinguish the values that are derived from the secret.
const (
	labelDialerProof       = "mortarmq peer 1: dialer"
	labelAcceptorProof     = "mortarmq peer 1: acceptor"
	labelDialerChecksums   = "mortarmq peer 1: checksums of the dialer"
	labelAcceptorChecksums = "mortarmq peer 1: checksums of the acceptor"
)

func checksumSeed(secret []byte, label string, hello, challenge []byte) uint64 {
	p := computeProof(secret, label, hello, challenge)
	return binary.BigEndian.Uint64(p[:])
}

// dialHandshake performs the dialer's side of the mutual authentication.
func (t *Transport) dialHandshake(conn net.Conn, to replica.NodeID, link linkID) (*authenticatedConn, error) {
	me, secret := t.identity(), t.secretFor(conn)
	// HELLO offers every earlier version. An acceptor that is too old then names its own, and can be told what to do.
	h := hello{
		minVersion: firstVersion, maxVersion: t.opt.maxVersion, linkID: link, from: t.opt.Self, to: to, logCount: me.Logs, cluster: me.Cluster,
		featureLevel: me.Level, maxFeatureLevel: me.MaxLevel, clientAddrs: t.addrs.Load().clients,
	}
	h.encode()
	if err := writeHandshake(conn, peerwire.KindHello, h.encoded); err != nil {
		return nil, err
	}
	raw, err := readHandshake(conn, peerwire.KindChallenge)
	if err != nil {
		return nil, err
	}
	var c hello
	if err := c.decode(peerwire.KindChallenge, raw); err != nil {
		return nil, err
	}
	if c.from != to {
		return nil, newRefusal(refusedWrongNode, "node %s answered where node %s was expected: check the peers' addresses", t.nodeName(c.from), t.nodeName(to))
	}
	if err := t.checkVersion(to, c.minVersion); err != nil {
		sendRefusal(conn, err)
		return nil, err
	}
	proof := computeProof(secret, labelDialerProof, h.encoded, c.encoded)
	if err := writeHandshake(conn, peerwire.KindProof, proof[:]); err != nil {
		return nil, err
	}
	welcome, err := readHandshake(conn, peerwire.KindWelcome)
	if err != nil {
		return nil, err
	}
	if want := computeProof(secret, labelAcceptorProof, h.encoded, c.encoded); !hmac.Equal(welcome, want[:]) {
		return nil, newRefusal(refusedSecret, "node %s does not know the secret: check peer_secret_file on both nodes, which must match byte for byte", t.nodeName(to))
	}
	if err := t.checkCompatible(me, &c); err != nil {
		return nil, err
	}
	a := &authenticatedConn{conn: conn, from: to, link: link, peer: c.toPeer(conn, c.minVersion)}
	a.checksumSeeds.out = checksumSeed(secret, labelDialerChecksums, h.encoded, c.encoded)
	a.checksumSeeds.in = checksumSeed(secret, labelAcceptorChecksums, h.encoded, c.encoded)
	return a, nil
}

// checkVersion returns a refusal unless this node supports the version that a handshake with a peer has arrived at.
func (t *Transport) checkVersion(peer replica.NodeID, version uint8) error {
	switch {
	case version < peerwire.OldestVersion:
		return t.refuseTooOld(peer, version)
	case version > t.opt.maxVersion:
		return newRefusal(refusedVersion, "node %s needs version %d of the peer protocol, but node %s speaks at most %d: upgrade it",
			t.nodeName(peer), version, t.nodeName(t.opt.Self), t.opt.maxVersion)
	}
	return nil
}

func (h *hello) toPeer(conn net.Conn, version uint8) Peer {
	_, withTLS := conn.(*encryptedConn)
	return Peer{Identity: Identity{Cluster: h.cluster, Logs: h.logCount, Level: h.featureLevel, MaxLevel: h.maxFeatureLevel}, Version: version, TLS: withTLS, Addr: conn.RemoteAddr().String()}
}

// checkCompatible returns a refusal if the nodes' feature levels, cluster ids or numbers of logs conflict. A node
// without a cluster matches any, and so does a log count of 0, which a node sends while it opens its logs.
func (t *Transport) checkCompatible(me Identity, other *hello) error {
	var none replica.ClusterID
	const tooOld = "node %s does not support feature level %d, which the cluster has finalized: upgrade that node"
	switch {
	case me.Level > max(other.maxFeatureLevel, 1):
		return newRefusal(refusedVersion, tooOld, t.nodeName(other.from), me.Level)
	case other.featureLevel > max(me.MaxLevel, 1):
		return newRefusal(refusedVersion, tooOld, t.nodeName(t.opt.Self), other.featureLevel)
	case me.Cluster == none || other.cluster == none:
		return nil
	case me.Cluster != other.cluster:
		return newRefusal(refusedCluster, "node %s belongs to cluster %x, node %s to %x: check the peers' addresses and data directories; "+
			"restored nodes need the same backup increment and cluster name, and the same --shards",
			t.nodeName(other.from), other.cluster, t.nodeName(t.opt.Self), me.Cluster)
	case me.Logs != other.logCount && me.Logs != 0 && other.logCount != 0:
		return newRefusal(refusedLogCount, "node %s has %d logs, node %s has %d", t.nodeName(other.from), other.logCount, t.nodeName(t.opt.Self), me.Logs)
	}
	return nil
}

// acceptHandshake performs the acceptor's side of the handshake, with TLS if the dialer starts it. It sends any refusal
// to the dialer before it returns.
func (t *Transport) acceptHandshake(raw net.Conn) (*authenticatedConn, error) {
	deadline := time.Now().Add(t.opt.HandshakeTimeout)
	first := make([]byte, 1)
	if _, err := io.ReadFull(raw, first); err != nil {
		return nil, err
	}
	conn := net.Conn(&prefixedConn{raw, first})
	if first[0] == tlsHandshakeByte {
		c, err := t.newEncryptedConn(t.acceptTLS(raw, first, deadline))
		if err != nil {
			return nil, err
		}
		conn = c
	}
	a, err := t.respondToHello(conn)
	if err == nil && first[0] != tlsHandshakeByte {
		a.conn = raw
	}
	if errors.Is(err, ErrSecret) {
		t.sleep(wrongSecretRefusalDelay) // makes guessing slow
	}
	sendRefusal(conn, err)
	return a, err
}

// sendRefusal tells the other node why the handshake failed, if err is a refusal.
func sendRefusal(conn net.Conn, err error) {
	r, ok := errors.AsType[*refusalError](err)
	if !ok {
		return
	}
	body := binary.BigEndian.AppendUint16(nil, r.code)
	text := r.text[:min(len(r.text), maxRefusalTextBytes)]
	body = binary.BigEndian.AppendUint16(body, uint16(len(text)))
	_ = writeHandshake(conn, peerwire.KindRefuse, append(body, text...)) // best effort
}

func (t *Transport) respondToHello(conn net.Conn) (*authenticatedConn, error) {
	raw, err := readHandshake(conn, peerwire.KindHello)
	if err != nil {
		return nil, err
	}
	var h hello
	if err := h.decode(peerwire.KindHello, raw); err != nil {
		return nil, err
	}
	switch _, known := t.opt.Peers[h.from]; {
	case h.to != t.opt.Self:
		return nil, newRefusal(refusedWrongNode, "node %s was dialed, but this is node %s: check the peers' addresses", t.nodeName(h.to), t.nodeName(t.opt.Self))
	case !known:
		return nil, newRefusal(refusedWrongNode, "node %s connected, but the peers of node %s don't name it: give all nodes the same peers", t.nodeName(h.from), t.nodeName(t.opt.Self))
	case h.from > t.opt.Self:
		return nil, newRefusal(refusedWrongNode, "node %s dialed node %s, but only the node with the lower id dials", t.nodeName(h.from), t.nodeName(t.opt.Self))
	case !h.exists():
		return nil, fmt.Errorf("node %s requested %v, which does not exist", t.nodeName(h.from), h.linkID)
	}
	version := max(min(h.maxVersion, t.opt.maxVersion), h.minVersion)
	if err := t.checkVersion(h.from, version); err != nil {
		return nil, err
	}
	if _, ok := conn.(*encryptedConn); !ok && t.opt.TLS {
		return nil, newRefusal(refusedPlaintext, "node %s connected without TLS, but node %s has peer_tls set: node %s will retry with TLS",
			t.nodeName(h.from), t.nodeName(t.opt.Self), t.nodeName(h.from))
	}
	me, secret := t.identity(), t.secretFor(conn)
	c := hello{minVersion: version, maxVersion: version, linkID: h.linkID, from: t.opt.Self, to: h.from, logCount: me.Logs, cluster: me.Cluster, featureLevel: me.Level, maxFeatureLevel: me.MaxLevel}
	c.encode()
	if err := writeHandshake(conn, peerwire.KindChallenge, c.encoded); err != nil {
		return nil, err
	}
	proof, err := readHandshake(conn, peerwire.KindProof)
	if err != nil {
		return nil, err
	}
	if want := computeProof(secret, labelDialerProof, h.encoded, c.encoded); !hmac.Equal(proof, want[:]) {
		return nil, newRefusal(refusedSecret, "node %s does not know the secret: check peer_secret_file on both nodes, which must match byte for byte", t.nodeName(h.from))
	}
	if err := t.checkCompatible(me, &h); err != nil {
		return nil, err
	}
	mine := computeProof(secret, labelAcceptorProof, h.encoded, c.encoded)
	if err := writeHandshake(conn, peerwire.KindWelcome, mine[:]); err != nil {
		return nil, err
	}
	a := &authenticatedConn{conn: conn, from: h.from, link: h.linkID, peer: h.toPeer(conn, version), clientAddrs: h.clientAddrs}
	a.checksumSeeds.out = checksumSeed(secret, labelAcceptorChecksums, h.encoded, c.encoded)
	a.checksumSeeds.in = checksumSeed(secret, labelDialerChecksums, h.encoded, c.encoded)
	return a, nil
}

// writeHandshake writes a frame of the handshake, within the connection's deadline.
func writeHandshake(conn net.Conn, k peerwire.Kind, body []byte) error {
	b := make([]byte, peerwire.HeaderLen, peerwire.HeaderLen+len(body))
	peerwire.PutHeader(b, &peerwire.Header{Version: handshakeVersion, Kind: k, Len: len(body)})
	b = append(b, body...)
	var sum peerwire.Hasher
	peerwire.PutSum(b, sum.Sum(b, body, nil))
	_, err := conn.Write(b)
	return err
}

// readHandshake reads the next handshake frame, which must be of kind want or a REFUSE. It reads nothing beyond it.
func readHandshake(conn net.Conn, want peerwire.Kind) ([]byte, error) {
	b := make([]byte, peerwire.HeaderLen)
	if _, err := io.ReadFull(conn, b); err != nil {
		return nil, err
	}
	h, err := peerwire.ParseHeader(b)
	switch {
	case err != nil:
		return nil, err
	case h.Version != handshakeVersion || h.Flags != 0 || (h.Kind != want && h.Kind != peerwire.KindRefuse):
		return nil, fmt.Errorf("%v of version %d came where %v was expected", h.Kind, h.Version, want)
	case h.Len > maxHandshakeBodyBytes:
		return nil, fmt.Errorf("%v: %w: %d bytes", h.Kind, peerwire.ErrLen, h.Len)
	}
	body := make([]byte, h.Len)
	if _, err := io.ReadFull(conn, body); err != nil {
		return nil, err
	}
	var sum peerwire.Hasher
	if sum.Sum(b, body, nil) != h.Sum {
		return nil, fmt.Errorf("%v: %w", h.Kind, peerwire.ErrChecksum)
	}
	if h.Kind == peerwire.KindRefuse {
		return nil, decodeRefuse(body)
	}
	return body, nil
}

// decodeRefuse returns the error that a REFUSE carries.
func decodeRefuse(b []byte) error {
	if len(b) < refuseHeaderLen || len(b) != refuseHeaderLen+int(binary.BigEndian.Uint16(b[2:])) || len(b) > refuseHeaderLen+maxRefusalTextBytes {
		return fmt.Errorf("%w: %v", peerwire.ErrBody, peerwire.KindRefuse)
	}
	return &refusalError{binary.BigEndian.Uint16(b), fmt.Sprintf("the other node refuses: %q", b[refuseHeaderLen:])}
}

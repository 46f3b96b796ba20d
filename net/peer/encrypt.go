package peer

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"math/big"
	"net"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/internal/handshake"
	"github.com/mortarmq/mortarmq/internal/tlsio"
)

const (
	// tlsHandshakeByte is the first byte of a TLS connection. No frame begins with it.
	tlsHandshakeByte = 0x16

	labelTLSSecret = "mortarmq peer 1: secret of a connection with TLS"
	// channelBindingLabel and channelBindingLen are those of tls-exporter, RFC 9266.
	channelBindingLabel, channelBindingLen = "EXPORTER-Channel-Binding", 32
)

// encryptedConn is a TLS connection. Its certificates are self-signed at startup and never verified. Instead the
// handshake's proofs use secret, which is derived from the shared secret and this TLS session, and so differs between
// the two connections of a man in the middle.
type encryptedConn struct {
	*tlsio.Conn
	channelBoundSecret []byte
}

// Close closes the socket without sending close_notify, which could block if the peer is not reading.
func (c *encryptedConn) Close() error { return c.NetConn().Close() }

// tlsHandshakes lets one TLS handshake on the peer port compute at a time. It does not share the client ports' limit,
// so that their load cannot delay a peer.
var tlsHandshakes = handshake.NewGate(1).NewQueue()

// acceptTLS performs the server's handshake on a connection whose first bytes were read already.
func (t *Transport) acceptTLS(raw net.Conn, first []byte, deadline time.Time) (*tlsio.Conn, error) {
	socket, ok := raw.(handshake.Socket)
	if !ok { // Options.Listener may return any connection
		return tlsio.Server(raw, t.tls, first)
	}
	gated := tlsHandshakes.Begin(socket, deadline, nil)
	defer gated.Finish()
	return tlsio.ServerVia(raw, gated, t.tls, first)
}

// newEncryptedConn takes the result of a TLS handshake, and derives the connection's secret.
func (t *Transport) newEncryptedConn(conn *tlsio.Conn, err error) (*encryptedConn, error) {
	if err != nil {
		return nil, fmt.Errorf("TLS: %w", classifyConnError(err))
	}
	state := conn.ConnectionState()
	binding, err := state.ExportKeyingMaterial(channelBindingLabel, nil, channelBindingLen)
	if err != nil {
		return nil, fmt.Errorf("TLS: %w", err)
	}
	mac := hmac.New(sha256.New, t.opt.Secret)
	_, _ = io.WriteString(mac, labelTLSSecret)
	_, _ = mac.Write(binding)
	return &encryptedConn{conn, mac.Sum(nil)}, nil
}

// secretFor returns the key for the handshake's proofs on conn.
func (t *Transport) secretFor(conn net.Conn) []byte {
	if c, ok := conn.(*encryptedConn); ok {
		return c.channelBoundSecret
	}
	return t.opt.Secret
}

// prefixedConn returns bytes that were already read from a connection before it reads further.
type prefixedConn struct {
	net.Conn
	prefix []byte
}

func (c *prefixedConn) Read(b []byte) (int, error) {
	if len(c.prefix) > 0 && len(b) > 0 {
		n := copy(b, c.prefix)
		c.prefix = c.prefix[n:]
		return n, nil
	}
	return c.Conn.Read(b)
}

// tlsConfig returns the TLS configuration for both dialing and accepting.
var tlsConfig = sync.OnceValues(func() (*tls.Config, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template := x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().AddDate(100, 0, 0)}
	der, err := x509.CreateCertificate(rand.Reader, &template, &template, key.Public(), key)
	if err != nil {
		return nil, err
	}
	return &tls.Config{
		MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}},
		InsecureSkipVerify:          true, // see encryptedConn
		SessionTicketsDisabled:      true,
		DynamicRecordSizingDisabled: true,
	}, nil
})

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
	// helloByte begins a TLS connection; a frame begins with another one.
	helloByte = 0x16

	labelEncrypted = "mortarmq peer 1: secret of a connection with TLS"
	// bindingLabel and bindingLen are those of tls-exporter, RFC 9266.
	bindingLabel, bindingLen = "EXPORTER-Channel-Binding", 32
)

// encrypted is a connection with TLS. Its certificates prove nothing: each node makes its own when it starts, and none is looked at. The
// nodes are who they say because both derive the secret that they prove to know from what this one connection has agreed on: between two
// ends that somebody sits in the middle of, it differs.
type encrypted struct {
	*tlsio.Conn
	secret []byte
}

// Close closes the connection without a word to the other end, which might not read it.
func (c *encrypted) Close() error { return c.NetConn().Close() }

// tlsHandshakes lets a crowd on the peer port use one processor. It has a gate of its own, so that nothing that happens
// on a client-facing port can delay a node.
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

// encrypt takes the result of a TLS handshake, and derives the connection's secret.
func (t *Transport) encrypt(conn *tlsio.Conn, err error) (*encrypted, error) {
	if err != nil {
		return nil, fmt.Errorf("TLS: %w", describe(err))
	}
	state := conn.ConnectionState()
	binding, err := state.ExportKeyingMaterial(bindingLabel, nil, bindingLen)
	if err != nil {
		return nil, fmt.Errorf("TLS: %w", err)
	}
	mac := hmac.New(sha256.New, t.opt.Secret)
	_, _ = io.WriteString(mac, labelEncrypted)
	_, _ = mac.Write(binding)
	return &encrypted{conn, mac.Sum(nil)}, nil
}

// secretOn returns what the ends of a connection prove to know.
func (t *Transport) secretOn(conn net.Conn) []byte {
	if c, ok := conn.(*encrypted); ok {
		return c.secret
	}
	return t.opt.Secret
}

// begun is a connection of which the first byte was read already, and is read again.
type begun struct {
	net.Conn
	first []byte
}

func (c *begun) Read(b []byte) (int, error) {
	if len(c.first) > 0 && len(b) > 0 {
		n := copy(b, c.first)
		c.first = c.first[n:]
		return n, nil
	}
	return c.Conn.Read(b)
}

// tlsConfig returns what both ends speak TLS with.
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
		InsecureSkipVerify:          true, // see encrypted
		SessionTicketsDisabled:      true,
		DynamicRecordSizingDisabled: true,
	}, nil
})

package rocketmq

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"io"
	"net"
	"sync"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/mortarmq/mortarmq/internal/credfile"
	"github.com/mortarmq/mortarmq/internal/handshake"
	"github.com/mortarmq/mortarmq/internal/logevent"
)

// The first byte of a connection tells its protocol. A remoting frame starts with a length below 16 MiB.
const (
	firstByteTLS      = 0x16
	firstByteRemoting = 0x00
)

var (
	errTLSRequired = errors.New("TLS is required")
	errRemoting    = errors.New("this looks like RocketMQ's remoting protocol, which is not served: " +
		"use a 5.x gRPC client")
)

// handshaker serves TLS and plain text on one port, because Apache's clients differ in their defaults.
type handshaker struct {
	credentials.TransportCredentials // for the methods that a server does not use

	config    *tls.Config
	queue     *handshake.Queue
	plainText bool
}

func newHandshaker(o *Options) *handshaker {
	queue := cmp.Or(o.Handshakes, handshake.Shared).NewQueue()
	config := o.TLS
	if config == nil {
		certificate := sync.OnceValues(selfSigned)
		config = &tls.Config{
			MinVersion:     tls.VersionTLS12,
			GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return certificate() },
		}
	}
	config = credfile.Adjust(config, func(c *tls.Config) { c.NextProtos = []string{"h2"} })
	return &handshaker{insecure.NewCredentials(), config, queue, o.TLSOptional || o.TLS == nil}
}

// ServerHandshake implements credentials.TransportCredentials. gRPC has set a deadline, and closes raw after an error.
func (h *handshaker) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	deadline := time.Now().Add(handshakeTimeout)
	c, first := raw.(*conn), make([]byte, 1)
	if _, err := io.ReadFull(c, first); err != nil {
		return nil, nil, err
	}
	switch c.peeked = first; {
	case first[0] == firstByteTLS:
		gated := h.queue.Begin(c, deadline, c.setWaiting)
		secured := tls.Server(gated, h.config)
		err := secured.Handshake()
		gated.Finish()
		if err == nil {
			return secured, c, nil
		}
		if !handshake.IsHangUp(err) {
			c.listener.counters.tlsFailures.Add(1)
			c.listener.warn(logevent.ClientTLSFailed, "TLS handshake with a RocketMQ client failed", "remote", c.remote,
				"error", err)
		}
		return nil, nil, err
	case first[0] == firstByteRemoting:
		c.drop(errRemoting)
		return nil, nil, errRemoting
	case !h.plainText:
		c.listener.counters.tlsFailures.Add(1)
		c.listener.warn(logevent.ClientTLSRequired, "a RocketMQ client connected without TLS", "remote", c.remote)
		return nil, nil, errTLSRequired
	}
	return c, c, nil
}

// selfSigned returns a certificate for clients that use TLS by default and verify nothing.
func selfSigned() (*tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "mortard"}, DNSNames: []string{"localhost"},
		NotBefore: time.Now().AddDate(0, 0, -1), NotAfter: time.Now().AddDate(10, 0, 0),
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		return nil, err
	}
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, nil
}

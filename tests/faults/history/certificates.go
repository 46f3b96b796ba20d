package history

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sync/errgroup"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
)

// certifiedPorts present the node's certificate. TLS on the peer port uses the peer secret instead.
var certifiedPorts = []port{clientPort, webSocketPort, adminPort, kafkaPort, rocketMQPort}

// certificates gives each node its own certificate from a private CA.
type certificates struct {
	ca        *testca.Signer
	dir, host string
	leafOnly  bool
}

func newCertificates(dir, host string, leafOnly bool) (*certificates, error) {
	ca, err := testca.Open(dir)
	return &certificates{ca: ca, dir: dir, host: host, leafOnly: leafOnly}, err
}

// trust returns a client's configuration.
func (c *certificates) trust() *tls.Config { return &tls.Config{RootCAs: c.ca.Pool} }

func (c *certificates) files(n *node) (certFile, keyFile string) {
	return filepath.Join(c.dir, n.Name+"-cert.pem"), filepath.Join(c.dir, n.Name+"-key.pem")
}

// issue moves a new certificate and key into the node's files.
func (c *certificates) issue(n *node) error {
	newCert, newKey, err := c.ca.Issue(n.Name, c.host)
	if err != nil {
		return err
	}
	if !c.leafOnly {
		leaf, leafErr := os.ReadFile(newCert)
		root, rootErr := os.ReadFile(c.ca.File)
		if err := errors.Join(leafErr, rootErr, os.WriteFile(newCert, append(leaf, root...), 0o600)); err != nil {
			return err
		}
	}
	certFile, keyFile := c.files(n)
	return errors.Join(os.Rename(newCert, certFile), os.Rename(newKey, keyFile))
}

// awaitServed waits until all ports of the node present the certificate in its files.
func (c *certificates) awaitServed(ctx context.Context, n *node) error {
	want, err := tls.LoadX509KeyPair(c.files(n))
	if err != nil {
		return err
	}
	dialer := tls.Dialer{Config: c.trust()}
	return await.Poll(ctx, n.Name+" serves its newest certificate", func() error {
		for _, p := range certifiedPorts {
			conn, err := dialer.DialContext(ctx, "tcp", p.of(n))
			if err != nil {
				return errors.Join(err, await.Permanent(n.Crashed()))
			}
			got := conn.(*tls.Conn).ConnectionState().PeerCertificates[0]
			conn.Close()
			if !got.Equal(want.Leaf) {
				_ = ctxtime.Sleep(ctx, settlePause) // a reload takes up to 10 s, and handshakes are costly
				return fmt.Errorf("%s has serial number %v, want %v", p.of(n), got.SerialNumber, want.Leaf.SerialNumber)
			}
		}
		return nil
	})
}

// rotate replaces the certificates of all nodes, and waits until they are served.
func rotate(ctx context.Context, r *run, _ *step) error {
	c := r.site.security.certificates
	for _, n := range r.site.AllNodes() {
		if err := c.issue(n); err != nil {
			return err
		}
	}
	var nodes errgroup.Group
	for _, n := range r.site.AllNodes() {
		life := n.Daemon()
		nodes.Go(func() error {
			err := c.awaitServed(ctx, n)
			r.count(reloaded, when(err == nil && n.Daemon() == life, 1))
			return err
		})
	}
	return nodes.Wait()
}

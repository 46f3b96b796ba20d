package config

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/textio"
)

// RequiresClientCerts reports whether clients must present a certificate.
func (c *Config) RequiresClientCerts() bool { return c.TLSClientCAFile != "" && !c.TLSOptional }

// TLSConfig returns the client port's TLS configuration, or nil if TLS is off.
func (c *Config) TLSConfig(log *slog.Logger) (*tls.Config, error) {
	if err := c.checkForwardingTLS(); err != nil {
		return nil, err
	}
	if c.TLSCertFile == "" && c.TLSKeyFile == "" {
		if c.TLSClientCAFile != "" || c.TLSOptional {
			return nil, errors.New("tls_client_ca_file and tls_optional need tls_cert_file and tls_key_file")
		}
		return nil, nil
	}
	if c.TLSCertFile == "" || c.TLSKeyFile == "" {
		return nil, errors.New("tls_cert_file and tls_key_file go together: set both")
	}
	own := &certificate{certFile: c.TLSCertFile, keyFile: c.TLSKeyFile, log: log}
	if err := own.load(); err != nil {
		return nil, err
	}
	t := &tls.Config{MinVersion: tls.VersionTLS12, GetCertificate: own.get}
	if c.TLSClientCAFile == "" {
		return t, nil
	}
	text, err := textio.ReadFile(c.TLSClientCAFile)
	if err != nil {
		return nil, fmt.Errorf("tls_client_ca_file: %w", err)
	}
	t.ClientCAs, t.ClientAuth = x509.NewCertPool(), tls.RequireAndVerifyClientCert
	if !t.ClientCAs.AppendCertsFromPEM(text) {
		return nil, fmt.Errorf("tls_client_ca_file: no PEM certificate found in %s", c.TLSClientCAFile)
	}
	return t, nil
}

// recheckInterval is how often the certificate files are checked for changes.
const recheckInterval = 10 * time.Second

// recheckTimeout is how long the handshake that starts a check waits for it. No other handshake waits, so a file system
// that hangs does not keep clients out.
const recheckTimeout = time.Second

// certificate is the broker's certificate. It reloads changed files, so that a renewal needs no restart.
type certificate struct {
	certFile, keyFile string
	log               *slog.Logger
	current           atomic.Pointer[tls.Certificate]

	// checking is held during a check, and guards the fields below.
	checking sync.Mutex
	checked  time.Time
	changed  [2]time.Time // the files' modification times when they were read
}

// get implements tls.Config.GetCertificate.
func (c *certificate) get(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	if !c.checking.TryLock() {
		return c.current.Load(), nil
	}
	if time.Since(c.checked) < recheckInterval {
		c.checking.Unlock()
		return c.current.Load(), nil
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer c.checking.Unlock()
		c.reloadIfChanged()
	}()
	select {
	case <-done:
	case <-time.After(recheckTimeout):
	}
	return c.current.Load(), nil
}

func (c *certificate) reloadIfChanged() {
	c.checked = time.Now()
	if c.times() == c.changed {
		return
	}
	if err := c.load(); err != nil {
		c.log.Error("TLS certificate reload failed; keeping the previous certificate",
			logevent.CertificateReloadFailed.Attr(), "error", err)
		return
	}
	c.log.Info("TLS certificate reloaded", logevent.CertificateReloaded.Attr(), "tls_cert_file", c.certFile)
}

func (c *certificate) load() error {
	times := c.times()
	pair, err := textio.LoadKeyPair(c.certFile, c.keyFile)
	if err != nil {
		return fmt.Errorf(
			"tls_cert_file is %s and tls_key_file %s: expected a PEM certificate and its matching private key: %w",
			c.certFile, c.keyFile, err)
	}
	c.current.Store(&pair)
	c.changed, c.checked = times, time.Now()
	return nil
}

func (c *certificate) times() (t [2]time.Time) {
	for i, name := range []string{c.certFile, c.keyFile} {
		if info, err := os.Stat(name); err == nil {
			t[i] = info.ModTime()
		}
	}
	return t
}

package main

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/textio"
)

// knowsClients tells whether clients have to show a certificate.
func (c *Config) knowsClients() bool { return c.TLSClientCAFile != "" && !c.TLSOptional }

// tlsConfig returns what the client port's TLS is to be like, nil if it is to have none.
func (c *Config) tlsConfig(log *slog.Logger) (*tls.Config, error) {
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

// lookAgain is how long a certificate is taken for the newest one.
const lookAgain = 10 * time.Second

// certificate is the broker's own. Where its files have changed they are read again, so that a renewal takes no restart.
type certificate struct {
	certFile, keyFile string
	log               *slog.Logger

	mu      sync.Mutex
	current *tls.Certificate
	looked  time.Time
	changed [2]time.Time // the files' times of modification when they were read
}

// get implements tls.Config.GetCertificate.
func (c *certificate) get(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.looked) < lookAgain {
		return c.current, nil
	}
	c.looked = time.Now()
	if c.times() != c.changed {
		if err := c.load(); err != nil {
			c.log.Error("TLS certificate reload failed; keeping the previous certificate", logevent.CertificateReloadFailed.Attr(), "error", err)
		} else {
			c.log.Info("TLS certificate reloaded", logevent.CertificateReloaded.Attr(), "tls_cert_file", c.certFile)
		}
	}
	return c.current, nil
}

// load reads the files.
func (c *certificate) load() error {
	times := c.times()
	pair, err := textio.LoadKeyPair(c.certFile, c.keyFile)
	if err != nil {
		return fmt.Errorf("tls_cert_file is %s and tls_key_file %s: expected a PEM certificate and its matching private key: %w",
			c.certFile, c.keyFile, err)
	}
	c.current, c.changed, c.looked = &pair, times, time.Now()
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

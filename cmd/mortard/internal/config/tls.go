package config

import (
	"crypto/tls"
	"errors"
	"log/slog"

	"github.com/mortarmq/mortarmq/internal/credfile"
)

// RequiresClientCerts reports whether clients must present a certificate.
func (c *Config) RequiresClientCerts() bool { return c.TLSClientCAFile != "" && !c.TLSOptional }

// TLS holds the broker's certificates and CAs, which follow their files. It is safe for concurrent use.
type TLS struct {
	server *tls.Config
	own    *credfile.File[tls.Certificate]
	// These are nil if their setting is empty.
	forward        *credfile.File[tls.Certificate]
	cas, clientCAs *credfile.File[credfile.CAs]
}

// TLSConfig reads the files of the TLS settings. It returns nil if TLS is off. A nil log discards the reports of
// reloads.
func (c *Config) TLSConfig(log *slog.Logger) (*TLS, error) {
	if err := c.checkTLSSettings(); err != nil || c.TLSCertFile == "" {
		return nil, err
	}
	var t TLS
	var errs [4]error
	t.own, errs[0] = openKeyPair("tls", c.TLSCertFile, c.TLSKeyFile, log)
	t.forward, errs[1] = openKeyPair("tls_forward", c.TLSForwardCertFile, c.TLSForwardKeyFile, log)
	t.cas, errs[2] = openCAs("tls_ca_file", c.TLSCAFile, log)
	t.clientCAs, errs[3] = openCAs("tls_client_ca_file", c.TLSClientCAFile, log)
	if err := errors.Join(errs[:]...); err != nil {
		return nil, err
	}
	t.server = credfile.ServerTLS(t.own, t.clientCAs)
	return &t, nil
}

func (c *Config) checkTLSSettings() error {
	switch {
	case (c.TLSForwardCertFile == "") != (c.TLSForwardKeyFile == ""):
		return errors.New("tls_forward_cert_file and tls_forward_key_file go together: set both")
	case c.TLSCertFile == "" && (c.TLSCAFile != "" || c.TLSForwardCertFile != ""):
		return errors.New("tls_ca_file and tls_forward_cert_file need tls_cert_file and tls_key_file")
	case (c.TLSCertFile == "") != (c.TLSKeyFile == ""):
		return errors.New("tls_cert_file and tls_key_file go together: set both")
	case c.TLSCertFile == "" && (c.TLSClientCAFile != "" || c.TLSOptional):
		return errors.New("tls_client_ca_file and tls_optional need tls_cert_file and tls_key_file")
	}
	return nil
}

func openKeyPair(prefix, cert, key string, log *slog.Logger) (*credfile.File[tls.Certificate], error) {
	if cert == "" {
		return nil, nil
	}
	return credfile.OpenKeyPair(credfile.Source{Name: prefix + "_cert_file", Path: cert},
		credfile.Source{Name: prefix + "_key_file", Path: key}, log)
}

func openCAs(setting, path string, log *slog.Logger) (*credfile.File[credfile.CAs], error) {
	if path == "" {
		return nil, nil
	}
	return credfile.OpenCAs(credfile.Source{Name: setting, Path: path}, log)
}

// Server returns the configuration of the listeners for clients, or nil if t is nil.
func (t *TLS) Server() *tls.Config {
	if t == nil {
		return nil
	}
	return t.server
}

// Covers reports whether the broker's certificate is valid for a DNS name.
func (t *TLS) Covers(name string) bool {
	chain := chainOf(t.own.Recent())
	return len(chain) > 0 && chain[0].VerifyHostname(name) == nil
}

// Admin returns the configuration of the admin port. Health probes have no certificate, so the handshake does not
// require one; the HTTP API's gate does.
func (t *TLS) Admin() *tls.Config {
	if t.clientCAs == nil {
		return t.server
	}
	return credfile.Adjust(t.server, func(c *tls.Config) { c.ClientAuth = tls.VerifyClientCertIfGiven })
}

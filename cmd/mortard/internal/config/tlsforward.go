package config

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"

	"github.com/mortarmq/mortarmq/internal/textio"
)

// ForwardingTLS returns the configuration for a connection to another broker's client port. server is the result of
// TLSConfig. Each call reads the files, so changes to them need no restart.
func (c *Config) ForwardingTLS(server *tls.Config) (*tls.Config, error) {
	own, err := server.GetCertificate(nil)
	if err != nil {
		return nil, err
	}
	trusted, err := readCAs("tls_ca_file", c.TLSCAFile)
	if err != nil {
		return nil, err
	}
	roots, err := x509.SystemCertPool()
	if err != nil {
		roots = x509.NewCertPool()
	}
	for _, cert := range append(trusted, chainOf(own)...) {
		roots.AddCert(cert)
	}
	if c.TLSForwardCertFile != "" {
		if own, err = c.forwardCertificate(); err != nil {
			return nil, err
		}
	}
	return &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: roots, Certificates: []tls.Certificate{*own}}, nil
}

// checkForwardingTLS reports a problem with the settings that only ForwardingTLS uses.
func (c *Config) checkForwardingTLS() error {
	switch {
	case (c.TLSForwardCertFile == "") != (c.TLSForwardKeyFile == ""):
		return errors.New("tls_forward_cert_file and tls_forward_key_file go together: set both")
	case c.TLSCertFile == "" && (c.TLSCAFile != "" || c.TLSForwardCertFile != ""):
		return errors.New("tls_ca_file and tls_forward_cert_file need tls_cert_file and tls_key_file")
	case c.TLSForwardCertFile != "":
		if _, err := c.forwardCertificate(); err != nil {
			return err
		}
	}
	_, err := readCAs("tls_ca_file", c.TLSCAFile)
	return err
}

func (c *Config) forwardCertificate() (*tls.Certificate, error) {
	pair, err := textio.LoadKeyPair(c.TLSForwardCertFile, c.TLSForwardKeyFile)
	if err != nil {
		return nil, fmt.Errorf("tls_forward_cert_file is %s and tls_forward_key_file %s: "+
			"expected a PEM certificate and its matching private key: %w",
			c.TLSForwardCertFile, c.TLSForwardKeyFile, err)
	}
	return &pair, nil
}

// readCAs returns the certificates in the PEM file that a setting names, or none if it is not set.
func readCAs(key, path string) (certs []*x509.Certificate, err error) {
	if path == "" {
		return nil, nil
	}
	text, err := textio.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", key, err)
	}
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if cert, err := x509.ParseCertificate(block.Bytes); err == nil {
			certs = append(certs, cert)
		}
	}
	if len(certs) == 0 {
		return nil, fmt.Errorf("%s: no PEM certificate found in %s", key, path)
	}
	return certs, nil
}

func chainOf(pair *tls.Certificate) (chain []*x509.Certificate) {
	for _, der := range pair.Certificate {
		if cert, err := x509.ParseCertificate(der); err == nil {
			chain = append(chain, cert)
		}
	}
	return chain
}

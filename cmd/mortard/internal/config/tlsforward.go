package config

import (
	"crypto/tls"
	"crypto/x509"
)

// Forwarding rereads the files, and returns the configuration for one connection to another broker's client port.
func (t *TLS) Forwarding() *tls.Config {
	own := t.own.Current()
	trusted := chainOf(own)
	if t.cas != nil {
		trusted = append(trusted, t.cas.Current().Certificates...)
	}
	roots, err := x509.SystemCertPool()
	if err != nil {
		roots = x509.NewCertPool()
	}
	for _, cert := range trusted {
		roots.AddCert(cert)
	}
	if t.forward != nil {
		own = t.forward.Current()
	}
	return &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: roots, Certificates: []tls.Certificate{own}}
}

func chainOf(pair tls.Certificate) (chain []*x509.Certificate) {
	for _, der := range pair.Certificate {
		if cert, err := x509.ParseCertificate(der); err == nil {
			chain = append(chain, cert)
		}
	}
	return chain
}

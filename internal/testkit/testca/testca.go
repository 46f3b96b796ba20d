// Package testca makes certificates for tests.
package testca

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"time"
)

// Signer signs certificates. It is not safe for concurrent use.
type Signer struct {
	dir  string
	cert *x509.Certificate
	key  crypto.Signer
	last int64
	// File has the authority's own certificate, Pool too.
	File string
	Pool *x509.CertPool
	// NotAfter is the expiry of the certificates that are issued from now on.
	NotAfter time.Time
	// Usage is what they allow, at first both server and client use.
	Usage []x509.ExtKeyUsage
	// NewKey generates their keys, at first on the curve P-256.
	NewKey func() (crypto.Signer, error)
}

// Open creates a certificate authority that writes its files to the existing directory dir.
func Open(dir string) (s *Signer, err error) {
	s = &Signer{dir: dir, Pool: x509.NewCertPool(), NotAfter: time.Now().AddDate(1, 0, 0)}
	s.Usage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
	s.NewKey = func() (crypto.Signer, error) { return ecdsa.GenerateKey(elliptic.P256(), rand.Reader) }
	template := s.template("test authority")
	template.IsCA, template.BasicConstraintsValid, template.KeyUsage = true, true, x509.KeyUsageCertSign
	s.File, _, err = s.sign("ca", template)
	if err != nil {
		return nil, err
	}
	s.Pool.AddCert(s.cert)
	return s, nil
}

func (s *Signer) template(name string) *x509.Certificate {
	s.last++
	return &x509.Certificate{
		SerialNumber: big.NewInt(s.last), Subject: pkix.Name{CommonName: name},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: s.NotAfter,
	}
}

// Issue makes a certificate for clients, and for servers on the loopback interface at localhost, 127.0.0.1 and the given addresses, and returns
// the files with it and its key. Another one of the same name takes their place.
func (s *Signer) Issue(name string, addrs ...string) (certFile, keyFile string, err error) {
	template := s.template(name)
	template.DNSNames, template.IPAddresses = []string{"localhost"}, []net.IP{net.IPv4(127, 0, 0, 1), net.IPv6loopback}
	for _, addr := range addrs {
		template.IPAddresses = append(template.IPAddresses, net.ParseIP(addr))
	}
	template.ExtKeyUsage = s.Usage
	return s.sign(name, template)
}

// sign writes a certificate and its key. The first one is the authority's own.
func (s *Signer) sign(name string, template *x509.Certificate) (certFile, keyFile string, err error) {
	key, err := s.NewKey()
	if err != nil {
		return "", "", err
	}
	parent, signer := s.cert, s.key
	if parent == nil {
		parent, signer = template, key
	}
	der, err := x509.CreateCertificate(rand.Reader, template, parent, key.Public(), signer)
	if err != nil {
		return "", "", err
	}
	if s.cert == nil {
		s.cert, err = x509.ParseCertificate(der)
		if err != nil {
			return "", "", err
		}
		s.key = key
	}
	text, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return "", "", err
	}
	certFile, keyFile = filepath.Join(s.dir, name+".crt"), filepath.Join(s.dir, name+".key")
	return certFile, keyFile, errors.Join(writePEM(certFile, "CERTIFICATE", der), writePEM(keyFile, "PRIVATE KEY", text))
}

func writePEM(path, kind string, der []byte) error {
	return os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600)
}

package provision

import (
	"crypto"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/internal/textio"
)

// renew issues new certificates for c.hosts, by default for all that have one, and returns when they expire. A host
// keeps its key, so that a renewal replaces one file and a broker never finds a pair that does not match.
func (c *cluster) renew(now time.Time) (expires time.Time, err error) {
	ca, err := loadAuthority(c.dir, now)
	if err != nil {
		return expires, exit.Usagef("%w", err)
	}
	expires = ca.limit(now.Add(c.validFor))
	if len(c.hosts) == 0 {
		certs, _ := fs.Glob(os.DirFS(c.dir), "*/"+nodeCertFile) // the pattern is valid
		if len(certs) == 0 {
			return expires, exit.Usagef("%s has no HOST/%s: name the hosts with --hosts", c.dir, nodeCertFile)
		}
		for _, cert := range certs {
			c.hosts = append(c.hosts, filepath.Dir(cert))
		}
	}
	var files []file
	for _, host := range c.hosts {
		names, key, err := loadIdentity(filepath.Join(c.dir, host))
		if err != nil {
			return expires, exit.Usagef("%s: %w; delete its %s and %s, and name it in --hosts to get new ones",
				filepath.Join(c.dir, host), err, nodeCertFile, nodeKeyFile)
		}
		issued, err := ca.issue(host, append(names, c.extraNames...), key, now, expires)
		if err != nil {
			return expires, err
		}
		files = append(files, issued...)
	}
	for _, f := range files {
		if err := f.replace(c.dir); err != nil {
			return expires, err
		}
	}
	return expires, nil
}

// loadIdentity returns the names in a host's certificate and its key. The key, or both, may be missing.
func loadIdentity(dir string) (names []string, key crypto.Signer, err error) {
	certPath, keyPath := filepath.Join(dir, nodeCertFile), filepath.Join(dir, nodeKeyFile)
	if _, err := os.Stat(keyPath); !errors.Is(err, fs.ErrNotExist) {
		pair, err := textio.LoadKeyPair(certPath, keyPath)
		if err != nil {
			return nil, nil, err
		}
		return namesOf(pair.Leaf), pair.PrivateKey.(crypto.Signer), nil
	}
	text, err := textio.ReadFile(certPath)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil, nil
	} else if err != nil {
		return nil, nil, err
	}
	block, _ := pem.Decode(text)
	if block == nil {
		return nil, nil, fmt.Errorf("no PEM certificate found in %s", nodeCertFile)
	}
	cert, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return nil, nil, err
	}
	return namesOf(cert), nil, nil
}

func namesOf(cert *x509.Certificate) []string {
	names := cert.DNSNames
	for _, ip := range cert.IPAddresses {
		names = append(names, ip.String())
	}
	return names
}

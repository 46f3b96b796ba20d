package credfile

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"log/slog"
	"strings"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/textio"
)

// CAs is a bundle of trusted certificates. It must not be modified.
type CAs struct {
	Certificates []*x509.Certificate
	Pool         *x509.CertPool
}

// OpenCAs reads a PEM bundle. A nil log discards the reports of reloads.
func OpenCAs(s Source, log *slog.Logger) (*File[CAs], error) {
	return open(format[CAs]{
		what: "CA bundle", reloaded: logevent.CertificateReloaded, failed: logevent.CertificateReloadFailed,
		read: textio.ReadFile,
		parse: func(contents [][]byte, previous *CAs) (CAs, error) {
			if previous != nil {
				if err := checkComplete(s.Path, contents[0]); err != nil {
					return CAs{}, err
				}
			}
			return parseCAs(s.Path, contents[0])
		},
	}, log, s)
}

// parseCAs skips certificates that Go cannot parse, as x509.CertPool does. Bundles of operating systems have some.
func parseCAs(path string, text []byte) (CAs, error) {
	cas := CAs{Pool: x509.NewCertPool()}
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if cert, err := x509.ParseCertificate(block.Bytes); err == nil && strings.HasSuffix(block.Type, "CERTIFICATE") {
			cas.Certificates = append(cas.Certificates, cert)
			cas.Pool.AddCert(cert)
		}
	}
	if len(cas.Certificates) == 0 {
		return cas, fmt.Errorf("no PEM certificate found in %s", path)
	}
	return cas, nil
}

// OpenKeyPair reads a certificate chain and its key. Until both files match again, the previous pair stays in use. A
// nil log discards the reports of reloads.
func OpenKeyPair(cert, key Source, log *slog.Logger) (*File[tls.Certificate], error) {
	return open(format[tls.Certificate]{
		what: "TLS certificate", reloaded: logevent.CertificateReloaded, failed: logevent.CertificateReloadFailed,
		read: textio.ReadFile,
		parse: func(contents [][]byte, previous *tls.Certificate) (tls.Certificate, error) {
			if previous != nil {
				if err := checkComplete(cert.Path, contents[0]); err != nil {
					return tls.Certificate{}, err
				}
			}
			return tls.X509KeyPair(contents[0], contents[1])
		},
		explain: func(err error) error {
			return fmt.Errorf("%s is %s and %s %s: expected a PEM certificate and its matching private key: %w",
				cert.Name, cert.Path, key.Name, key.Path, err)
		},
	}, log, cert, key)
}

// checkComplete refuses a file that ends within a PEM block. The parsers would use the blocks before it, and so drop a
// CA or a part of a chain. It applies only to replacements, because programs have always started with such a file.
func checkComplete(path string, text []byte) error {
	const begin = "-----BEGIN"
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		text = rest
	}
	lastLine := text[bytes.LastIndexByte(text, '\n')+1:]
	if bytes.Contains(text, []byte(begin)) || (len(lastLine) > 0 && strings.HasPrefix(begin, string(lastLine))) {
		return fmt.Errorf("the last PEM block of %s is incomplete", path)
	}
	return nil
}

package main

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"os"
	"strings"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/textio"
)

// tlsFlags say how to speak TLS with the client port.
type tlsFlags struct {
	flags         *pflag.FlagSet
	on            bool
	ca, cert, key string
}

// off reports whether --tls=false was given, which counts for more than a variable.
func (t *tlsFlags) off() bool { return t.flags.Changed("tls") && !t.on }

func (t *tlsFlags) add(f *pflag.FlagSet) {
	t.flags = f
	f.BoolVar(&t.on, "tls", false, "speak TLS with the broker's client port")
	f.StringVar(&t.ca, "tls-ca", os.Getenv(envTLSCA), "speak TLS, and trust the authorities in this file, in PEM, instead of the machine's (env "+envTLSCA+")")
	f.StringVar(&t.cert, "tls-cert", "", "speak TLS, and show the certificate in this file")
	f.StringVar(&t.key, "tls-key", "", "private key of --tls-cert")
}

// tlsAdvice says what to do where the two ends don't agree about TLS, and nothing about other errors.
func tlsAdvice(err error) string {
	var unknown x509.UnknownAuthorityError
	var invalid *tls.CertificateVerificationError
	switch {
	case errors.Is(err, client.ErrNoTLS):
		return "leave out --tls, --tls-ca and " + envTLSCA
	case errors.As(err, &unknown):
		return "--tls-ca names a file with the authority that has signed the broker's certificate"
	case errors.As(err, &invalid):
		return "the broker needs another certificate (tls_cert_file), or --server another name of it"
	case strings.Contains(err.Error(), "tls: certificate required"): // crypto/tls has no type for what the other side says
		return "--tls-cert and --tls-key name one that the broker knows"
	}
	return ""
}

// config returns nil where no TLS is wanted.
func (t *tlsFlags) config() (*tls.Config, error) {
	if t.off() || !t.on && t.ca == "" && t.cert == "" && t.key == "" {
		return nil, nil
	}
	c := new(tls.Config)
	if t.ca != "" {
		text, err := textio.ReadFile(t.ca)
		if err != nil {
			return nil, usagef("--tls-ca: %w", err)
		}
		c.RootCAs = x509.NewCertPool()
		if !c.RootCAs.AppendCertsFromPEM(text) {
			return nil, usagef("--tls-ca: there is no certificate in PEM in %s", t.ca)
		}
	}
	if t.cert == "" && t.key == "" {
		return c, nil
	}
	if t.cert == "" || t.key == "" {
		return nil, usagef("--tls-cert and --tls-key go together: give both")
	}
	pair, err := textio.LoadKeyPair(t.cert, t.key)
	if err != nil {
		return nil, usagef("--tls-cert, --tls-key: %w", err)
	}
	c.Certificates = []tls.Certificate{pair}
	return c, nil
}

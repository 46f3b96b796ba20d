package invocation

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"log/slog"
	"os"
	"strings"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/internal/credfile"
)

// tlsFlags configure TLS for the client port.
type tlsFlags struct {
	flags         *pflag.FlagSet
	on            bool
	ca, cert, key string
}

// off reports whether --tls=false was given, which overrides the environment.
func (t *tlsFlags) off() bool { return t.flags != nil && t.flags.Changed("tls") && !t.on }

func (t *tlsFlags) add(f *pflag.FlagSet) {
	t.flags = f
	f.BoolVar(&t.on, "tls", false, "connect to the client port with TLS")
	f.StringVar(&t.ca, "tls-ca", os.Getenv(EnvTLSCA),
		"use TLS and trust the CAs in this PEM `file` instead of the system's (env "+EnvTLSCA+")")
	f.StringVar(&t.cert, "tls-cert", "", "use TLS and present the client certificate in this PEM `file`")
	f.StringVar(&t.key, "tls-key", "", "PEM `file` with the private key for --tls-cert")
}

// TLSAdvice returns the remedy for a TLS mismatch, or "" for any other error.
func TLSAdvice(err error) string {
	var unknown x509.UnknownAuthorityError
	var invalid *tls.CertificateVerificationError
	switch {
	case errors.Is(err, client.ErrNoTLS):
		return "omit --tls, --tls-ca and " + EnvTLSCA
	case errors.As(err, &unknown):
		return "use --tls-ca to trust the CA that signed the broker's certificate"
	case errors.As(err, &invalid):
		return "set --server to a name in the broker's certificate, or replace the certificate (tls_cert_file)"
	case strings.Contains(err.Error(), "tls: certificate required"): // crypto/tls has no error type for alerts
		return "use --tls-cert and --tls-key to present a certificate that the broker trusts"
	}
	return ""
}

// open reads the files. It returns nil if TLS is off.
func (t *tlsFlags) open(log *slog.Logger) (*credfile.ClientTLS, error) {
	if t.off() || (!t.on && t.ca == "" && t.cert == "" && t.key == "") {
		return nil, nil
	}
	files, err := credfile.OpenClientTLS(
		credfile.Source{Name: "--tls-ca", Path: t.ca},
		credfile.Source{Name: "--tls-cert", Path: t.cert},
		credfile.Source{Name: "--tls-key", Path: t.key}, log)
	if err != nil {
		return nil, exit.Usagef("%w", err)
	}
	return files, nil
}

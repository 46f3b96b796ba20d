package client

import (
	"context"
	"crypto/tls"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/internal/credfile"
)

// WithTokenFile is like WithTokenSource, but reads the token from a file with one line, which another program renews.
// Dial fails if the file is unusable. If the file becomes unusable later, or the broker refuses its new token, the
// Client logs that and keeps the previous token.
func WithTokenFile(path string) Option {
	return func(c *config) { c.tokenFile = &path }
}

// TLSFiles names PEM files.
type TLSFiles struct {
	// CA has the certificate authorities to trust. The default is the machine's.
	CA string
	// Cert and Key are the client's certificate and its private key. Set both or neither.
	Cert, Key string
}

// WithTLSFiles is like WithTLS, but rereads the files for each new connection, so they can be renewed while the Client
// runs. Dial fails if a file is unusable. If a file becomes unusable later, the Client logs that and keeps its previous
// content.
func WithTLSFiles(files TLSFiles) Option {
	return func(c *config) { c.tlsFiles = &files }
}

// WithTLSSource is WithTLS with a configuration that source supplies for each new connection. Calls may overlap, and
// must return when ctx ends. An error fails that attempt to connect. A nil source does nothing.
func WithTLSSource(source func(ctx context.Context) (*tls.Config, error)) Option {
	return func(c *config) {
		if source != nil {
			c.link.TLS, c.tlsFiles = source, nil
		}
	}
}

// openFiles reads the token and TLS files that the options name. It runs after all options have been applied, because
// it needs the logger.
func (c *config) openFiles() error {
	if c.tokenFile != nil {
		source := credfile.Source{Name: "WithTokenFile", Path: *c.tokenFile}
		token, err := credfile.OpenSecret(source, credfile.OneLine, c.link.Logger)
		if err != nil {
			return err
		}
		c.link.TokenCache = link.NewFileTokenCache(source.Path, token.Current)
	}
	if f := c.tlsFiles; f != nil {
		files, err := credfile.OpenClientTLS(
			credfile.Source{Name: "TLSFiles.CA", Path: f.CA},
			credfile.Source{Name: "TLSFiles.Cert", Path: f.Cert},
			credfile.Source{Name: "TLSFiles.Key", Path: f.Key}, c.link.Logger)
		if err != nil {
			return err
		}
		c.link.TLS = func(context.Context) (*tls.Config, error) { return files.Config(), nil }
	}
	return nil
}

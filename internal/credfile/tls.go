package credfile

import (
	"crypto/tls"
	"fmt"
	"log/slog"
)

// ClientTLS is the TLS configuration of a client. It is safe for concurrent use.
type ClientTLS struct {
	roots *File[CAs]             // nil for the system's
	pair  *File[tls.Certificate] // nil for none
}

// OpenClientTLS reads those files that have a path. A nil log discards the reports of reloads.
func OpenClientTLS(ca, cert, key Source, log *slog.Logger) (*ClientTLS, error) {
	var c ClientTLS
	var err error
	if ca.Path != "" {
		c.roots, err = OpenCAs(ca, log)
		if err != nil {
			return nil, err
		}
	}
	if (cert.Path == "") != (key.Path == "") {
		return nil, fmt.Errorf("%s and %s must be used together", cert.Name, key.Name)
	}
	if cert.Path != "" {
		c.pair, err = OpenKeyPair(cert, key, log)
		if err != nil {
			return nil, err
		}
	}
	return &c, nil
}

// Config rereads the files and returns the configuration for one connection. A nil ClientTLS returns nil.
func (c *ClientTLS) Config() *tls.Config {
	if c == nil {
		return nil
	}
	config := new(tls.Config)
	if c.roots != nil {
		config.RootCAs = c.roots.Current().Pool
	}
	if c.pair != nil {
		config.Certificates = []tls.Certificate{c.pair.Current()}
	}
	return config
}

// ServerTLS returns the TLS configuration of a server whose handshakes follow the files. It requires client
// certificates unless clientCAs is nil. Use Adjust, not Clone, for a variant of it.
func ServerTLS(pair *File[tls.Certificate], clientCAs *File[CAs]) *tls.Config {
	config := &tls.Config{
		MinVersion:     tls.VersionTLS12,
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return new(pair.Recent()), nil },
	}
	if clientCAs == nil {
		return config
	}
	config.ClientAuth, config.ClientCAs = tls.RequireAndVerifyClientCert, clientCAs.Recent().Pool
	base := config.Clone()
	// crypto/tls also checks a resumed session against these CAs, so a ticket does not outlast the removal of its CA.
	config.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) {
		current := base.Clone()
		current.ClientCAs = clientCAs.Recent().Pool
		return current, nil
	}
	return config
}

// Adjust returns a changed copy of a server's configuration. change also applies to each result of
// GetConfigForClient, which takes the place of the whole configuration.
func Adjust(server *tls.Config, change func(*tls.Config)) *tls.Config {
	adjusted := server.Clone()
	change(adjusted)
	if server.GetConfigForClient != nil {
		adjusted.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			current, err := server.GetConfigForClient(hello)
			if current != nil {
				current = current.Clone()
				change(current)
			}
			return current, err
		}
	}
	return adjusted
}

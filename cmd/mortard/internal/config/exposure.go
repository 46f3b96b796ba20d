package config

import "github.com/mortarmq/mortarmq/net/peer"

// or returns the setting's value, or automatic unless it has an explicit one.
func (b AutoBool) or(automatic bool) bool { return b == True || (b != False && automatic) }

// EncryptsPeers returns the value of peer_tls, which follows the certificate.
func (c *Config) EncryptsPeers() bool { return c.PeerTLS.or(c.Clustered() && c.TLSCertFile != "") }

// AdminNeedsLogin returns the value of admin_auth, which follows the client port's logins.
func (c *Config) AdminNeedsLogin() bool {
	return c.AdminAuth.or(c.HasTokens() || c.RequiresClientCerts())
}

// AdminUsesTLS returns the value of admin_tls, which follows the certificate if other hosts can reach the port.
func (c *Config) AdminUsesTLS() bool {
	return c.AdminTLS.or(c.TLSCertFile != "" && c.ListenAdmin != Off && !peer.Loopback(c.ListenAdmin))
}

// AdminTLSOptional reports whether an admin port with TLS also serves plain HTTP. It follows the client port in that
// too, unless admin_tls is set.
func (c *Config) AdminTLSOptional() bool { return c.TLSOptional && c.AdminTLS != True }

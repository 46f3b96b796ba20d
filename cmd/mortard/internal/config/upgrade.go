package config

import (
	"fmt"

	"github.com/mortarmq/mortarmq/net/peer"
)

// UpgradeNotes names the settings and users of a valid configuration that meant something else before 0.10.0. Each
// note has the step to take, and the line that keeps the old meaning if there is one.
func (c *Config) UpgradeNotes() (notes []string) {
	for _, note := range []string{
		c.peerTLSNote(), c.adminAuthNote(), c.adminTLSNote(), c.hostNote(), c.dlqNote(), c.replicasNote(),
	} {
		if note != "" {
			notes = append(notes, note)
		}
	}
	if rules, _ := c.AccessRules(); rules != nil { // Validate has reported any error
		notes = append(notes, rules.NarrowedUsers()...)
	}
	return notes
}

func (c *Config) peerTLSNote() string {
	if c.PeerTLS != Auto || !c.EncryptsPeers() {
		return ""
	}
	return `peer_tls follows tls_cert_file, so this node encrypts its peer links: restart one node at a time, ` +
		`or keep clear text with "peer_tls": false`
}

func (c *Config) adminAuthNote() string {
	if c.AdminAuth != Auto || !c.AdminNeedsLogin() || c.ListenAdmin == Off {
		return ""
	}
	var login string
	switch {
	case !c.HasTokens():
		login = "on other hosts a client certificate"
	case c.RequiresClientCerts():
		login = "a token, and on other hosts a client certificate"
	default:
		login = "a token"
	}
	return fmt.Sprintf(`admin_auth follows the logins of clients, so statistics, metrics and profiles are protected: `+
		`give Prometheus and scripts %s, or keep them open with "admin_auth": false`, login)
}

func (c *Config) adminTLSNote() string {
	if c.AdminTLS != Auto || !c.AdminUsesTLS() || c.AdminTLSOptional() {
		return ""
	}
	return `admin_tls follows tls_cert_file, so the admin port needs HTTPS except for /healthz and /readyz: ` +
		`move its clients to https://, or keep plain HTTP with "admin_tls": false`
}

// hostNote is about the routes that need no token and were served to any host name. On loopback, callers hardly use
// another name than localhost, and an operator who has set admin_hosts has listed the names.
func (c *Config) hostNote() string {
	if c.AdminNeedsLogin() || c.ListenAdmin == Off || peer.Loopback(c.ListenAdmin) || len(c.AdminHosts) > 0 {
		return ""
	}
	return `without a token, statistics and profiles are served only to requests for an IP address or one of this ` +
		`node's names: list any other name, as in "admin_hosts": ["mq.example"]`
}

func (c *Config) dlqNote() string {
	if !c.dlqRetentionUnset {
		return ""
	}
	return `dlq_retention_ms is not set, so dead letters are kept without a limit: ` +
		`to remove them after three days as before, set "dlq_retention_ms": "3d"`
}

func (c *Config) replicasNote() string {
	if c.ListenKafka == Off || c.KafkaFewerReplicas {
		return ""
	}
	return fmt.Sprintf(`the Kafka port refuses new topics with a replication factor above %d, the number of nodes: `+
		`have clients ask for -1, or accept them with "kafka_allow_fewer_replicas": true`, max(len(c.Peers), 1))
}

package config

import "testing"

func TestExposure_FollowsTokensAndTheCertificate(t *testing.T) {
	type protections struct{ peerTLS, adminAuth, adminTLS bool }
	const outside = "0.0.0.0:7190"
	secure := func(c *Config) {
		c.Peers, c.TLSCertFile, c.AuthFile, c.ListenAdmin = make([]Peer, 3), "node.crt", "users.json", outside
	}
	for name, c := range map[string]struct {
		change func(*Config)
		want   protections
	}{
		"users and a certificate": {func(*Config) {}, protections{true, true, true}},
		"standalone":              {func(c *Config) { c.Peers = nil }, protections{false, true, true}},
		"no certificate":          {func(c *Config) { c.TLSCertFile = "" }, protections{false, true, false}},
		"no users":                {func(c *Config) { c.AuthFile = "" }, protections{true, false, true}},
		"loopback":                {func(c *Config) { c.ListenAdmin = "[::1]:7190" }, protections{true, true, false}},
		"a token": {
			func(c *Config) { c.AuthFile, c.AuthTokenDigests = "", []string{"00"} }, protections{true, true, true},
		},
		"client certificates": {
			func(c *Config) { c.AuthFile, c.TLSClientCAFile = "", "ca.crt" }, protections{true, true, true},
		},
		"turned off": {func(c *Config) { c.PeerTLS, c.AdminAuth, c.AdminTLS = False, False, False }, protections{}},
	} {
		config := Default()
		secure(&config)
		c.change(&config)
		if got := (protections{config.EncryptsPeers(), config.AdminNeedsLogin(), config.AdminUsesTLS()}); got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
		shown := config.SafeSettings()
		got := protections{shown["peer_tls"].(bool), shown["admin_auth"].(bool), shown["admin_tls"].(bool)}
		if got != c.want {
			t.Errorf("%s: the settings show %+v, want %+v", name, got, c.want)
		}
	}
}

package config

import (
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
)

// upgradeNotes returns the notes on a configuration file that has the given members.
func upgradeNotes(t *testing.T, members ...string) []string {
	t.Helper()
	text := `{"listen_client": "127.0.0.1:7188", "listen_peer": "127.0.0.1:7189"`
	for _, member := range members {
		text += ", " + member
	}
	inv, err := Parse([]string{"--config", fixture.File(t, "file.json", text+"}")}, nil, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	return inv.Config.UpgradeNotes()
}

func TestUpgradeNotes_NameWhatAppliesWithALineThatSettlesIt(t *testing.T) {
	certFile, keyFile := testca.New(t).Issue("node")
	var nodes []string
	for i := range 3 {
		nodes = append(nodes,
			fmt.Sprintf(`{"node_id": %d, "addr": "127.0.0.1:1%[1]d", "client_addr": "127.0.0.1:2%[1]d"}`, i))
	}
	var (
		peers   = `"peers": [` + strings.Join(nodes, ",") + `]`
		cert    = fmt.Sprintf(`"tls_cert_file": %q, "tls_key_file": %q`, certFile, keyFile)
		token   = `"auth_token_digests": ["` + strings.Repeat("1", 64) + `"]`
		outside = `"listen_admin": "0.0.0.0:7190"`
		limit   = `"dlq_retention_ms": 0`
		line    = regexp.MustCompile(`"[a-z_]+": .+$`)
	)
	for name, c := range map[string]struct {
		members []string
		want    []string // the keys of the lines
	}{
		"defaults":            {nil, []string{"dlq_retention_ms"}},
		"nothing applies":     {[]string{limit, peers}, nil},
		"a token":             {[]string{limit, token}, []string{"admin_auth"}},
		"the Kafka port":      {[]string{limit, `"listen_kafka": "auto"`}, []string{"kafka_allow_fewer_replicas"}},
		"no admin port":       {[]string{limit, token, cert, `"listen_admin": "off"`}, nil},
		"a local certificate": {[]string{limit, cert}, nil},
		"optional TLS":        {[]string{limit, cert, token, outside, `"tls_optional": true`}, []string{"admin_auth"}},
		"an open admin port":  {[]string{limit, outside}, []string{"admin_hosts"}},
		"a secure cluster":    {[]string{limit, peers, cert, token, outside}, []string{"peer_tls", "admin_auth", "admin_tls"}},
		"cluster init": {
			[]string{limit, peers, cert, token, outside, `"peer_tls": true, "admin_auth": true, "admin_tls": true`}, nil,
		},
	} {
		var keys []string
		for _, note := range upgradeNotes(t, c.members...) {
			advice := line.FindString(note)
			key, _, _ := strings.Cut(strings.TrimPrefix(advice, `"`), `"`)
			keys = append(keys, key)
			if slices.Contains(upgradeNotes(t, append(slices.Clip(c.members), advice)...), note) {
				t.Errorf("%s: with its own advice, this note remains: %s", name, note)
			}
		}
		if !slices.Equal(keys, c.want) {
			t.Errorf("%s: the notes are about %q, want %q", name, keys, c.want)
		}
	}
}

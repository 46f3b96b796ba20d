package config

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/testca"
)

func TestValidityCheck_WarnsAboutEveryCertificateInUse(t *testing.T) {
	const day = 24 * time.Hour
	now, ca := time.Now(), testca.New(t)
	issue := func(name string, lifetime time.Duration) (cert, key string) {
		ca.NotAfter = now.Add(lifetime)
		return ca.Issue(name)
	}
	cert, key := issue("broker", 100*day)
	short, shortKey := issue("short", 10*day)
	first, _ := os.ReadFile(cert)
	second, _ := os.ReadFile(short)
	both := cert + ".both"
	if err := os.WriteFile(both, append(first, second...), 0o600); err != nil {
		t.Fatal(err)
	}
	at := func(d time.Duration) string { return now.Add(d).UTC().Format(time.RFC3339) }
	soon := "certificate expires " + at(10*day)
	for name, test := range map[string]struct {
		config         Config
		after, expires time.Duration
		want           string
	}{
		"31 days left":  {Config{}, 69 * day, 100 * day, ""},
		"30 days left":  {Config{}, 70 * day, 100 * day, "certificate expires " + at(100*day) + " (tls_cert_file)"},
		"expired":       {Config{}, 101 * day, 100 * day, "certificate expired " + at(100*day) + " (tls_cert_file)"},
		"not valid yet": {Config{}, -day, 100 * day, "certificate is not valid before"},
		"chain":         {Config{TLSCertFile: both}, 0, 10 * day, soon + " (tls_cert_file)"},
		"CA":            {Config{TLSCAFile: short}, 0, 10 * day, soon + " (tls_ca_file)"},
		"client CA":     {Config{TLSClientCAFile: short}, 0, 10 * day, soon + " (tls_client_ca_file)"},
		"retired CA":    {Config{TLSClientCAFile: both}, 0, 100 * day, ""},
		"forwarding": {Config{TLSForwardCertFile: short, TLSForwardKeyFile: shortKey}, 0, 10 * day,
			soon + " (tls_forward_cert_file)"},
	} {
		c := test.config
		c.TLSKeyFile = key
		if c.TLSCertFile == "" {
			c.TLSCertFile = cert
		}
		server, err := c.TLSConfig(nil)
		if err != nil {
			t.Fatal(err)
		}
		v := server.Validity(now.Add(test.after))
		if got := strings.Join(v.Warnings, "; "); !strings.HasPrefix(got, test.want) || (test.want == "" && got != "") {
			t.Errorf("%s: warnings %q, want %q", name, got, test.want)
		}
		if want := now.Add(test.expires); v.Expires.Unix() != want.Unix() {
			t.Errorf("%s: expires %v, want %v", name, v.Expires, want)
		}
	}
}

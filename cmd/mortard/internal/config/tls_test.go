package config

import (
	"crypto/tls"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
)

func TestTLSConfig_SaysWhatIsWrong(t *testing.T) {
	ca := testca.New(t)
	cert, key := ca.Issue("broker")
	_, otherKey := ca.Issue("other")
	empty := fixture.File(t, "empty", "")
	for want, c := range map[string]Config{
		"go together":                          {TLSCertFile: cert},
		"need tls_cert_file":                   {TLSOptional: true},
		"tls_key_file " + otherKey:             {TLSCertFile: cert, TLSKeyFile: otherKey},
		"tls_cert_file is /none":               {TLSCertFile: "/none", TLSKeyFile: key},
		"no PEM certificate found in " + empty: {TLSCertFile: cert, TLSKeyFile: key, TLSClientCAFile: empty},
		"tls_ca_file: no PEM":                  {TLSCertFile: cert, TLSKeyFile: key, TLSCAFile: key},
		"tls_forward_cert_file need":           {TLSCAFile: ca.File},
		"tls_forward_key_file go together":     {TLSCertFile: cert, TLSKeyFile: key, TLSForwardCertFile: cert},
		"tls_forward_key_file " + otherKey: {
			TLSCertFile: cert, TLSKeyFile: key, TLSForwardCertFile: cert, TLSForwardKeyFile: otherKey},
	} {
		if _, err := c.TLSConfig(nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", want, err)
		}
	}
}

func TestTLS_EveryFileIsReplacedOrKept(t *testing.T) {
	t.Parallel()
	paths := func(ca *testca.Authority) (c Config, files []string) {
		c.TLSCertFile, c.TLSKeyFile = ca.Issue("broker")
		c.TLSForwardCertFile, c.TLSForwardKeyFile = ca.Issue("forward")
		c.TLSCAFile, c.TLSClientCAFile = ca.File, ca.Copy("clients.crt")
		return c, []string{
			c.TLSCertFile, c.TLSKeyFile, c.TLSForwardCertFile, c.TLSForwardKeyFile, c.TLSCAFile, c.TLSClientCAFile,
		}
	}
	old, next := testca.New(t), testca.New(t)
	c, files := paths(old)
	_, nextFiles := paths(next)
	secure, err := c.TLSConfig(nil)
	if err != nil {
		t.Fatal(err)
	}
	// The other side trusts only ca, and has a certificate from it.
	worksWith := func(ca *testca.Authority) error {
		forwarding := secure.Forwarding()
		forwarding.ServerName = "localhost"
		return errors.Join(testca.Handshake(ca.Client(), secure.Server()),
			testca.Handshake(ca.Client(), secure.Admin()), testca.Handshake(forwarding, ca.Server()))
	}
	unusable := func() int { return len(secure.Validity(time.Now()).Unusable) }

	for _, file := range files {
		if err := os.Truncate(file, 100); err != nil {
			t.Fatal(err)
		}
	}
	await.Equal(t, "all settings are reported", 4, unusable)
	if err := worksWith(old); err != nil {
		t.Errorf("with half-written files: %v", err)
	}

	for i, file := range files {
		old.Replace(file, nextFiles[i])
	}
	await.Equal(t, "no setting is reported", 0, unusable)
	if err := worksWith(next); err != nil {
		t.Errorf("with new files: %v", err)
	}
	retired, probe := old.Client(), &tls.Config{RootCAs: next.Pool, ServerName: "localhost"}
	retired.RootCAs = next.Pool
	if testca.Handshake(retired, secure.Server()) == nil || testca.Handshake(probe, secure.Server()) == nil {
		t.Error("a client without a certificate from the new CA is accepted")
	}
	if err := testca.Handshake(probe, secure.Admin()); err != nil {
		t.Errorf("a health probe: %v", err)
	}
}

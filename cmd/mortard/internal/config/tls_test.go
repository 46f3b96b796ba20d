package config

import (
	"bytes"
	"crypto/tls"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testca"
)

func TestTLSConfig_SaysWhatIsWrong(t *testing.T) {
	ca := testca.New(t)
	cert, key := ca.Issue("broker")
	_, otherKey := ca.Issue("other")
	empty := filepath.Join(t.TempDir(), "empty")
	if err := os.WriteFile(empty, nil, 0o600); err != nil {
		t.Fatal(err)
	}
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

// A renewal writes two files, one after the other: in between the certificate from before is used.
func TestCertificate_HalfARenewalChangesNothing(t *testing.T) {
	ca := testca.New(t)
	cert, key := ca.Issue("broker")
	var logs bytes.Buffer
	c := certificate{certFile: cert, keyFile: key, log: slog.New(slog.NewTextHandler(&logs, nil))}
	if err := c.load(); err != nil {
		t.Fatal(err)
	}
	first := c.current.Load()
	newCert, newKey := ca.Issue("renewed")
	for i, from := range []string{newKey, newCert} {
		to := []string{key, cert}[i]
		if err := os.Rename(from, to); err != nil {
			t.Fatal(err)
		}
		later := time.Now().Add(time.Duration(i+1) * time.Hour) // whatever the file system's clock has for a tick
		if err := os.Chtimes(to, later, later); err != nil {
			t.Fatal(err)
		}
		c.checked = time.Time{}
		_, err := c.get(nil)
		got := c.afterCheck()
		if err != nil || (got == first) != (i == 0) {
			t.Errorf("after %d files: %v, the one from before: %v", i+1, err, got == first)
		}
	}
	if !strings.Contains(logs.String(), "reload failed") || !strings.Contains(logs.String(), "certificate reloaded") {
		t.Errorf("the log says\n%s", logs.String())
	}
}

// afterCheck waits for a check that is running, and returns the certificate.
func (c *certificate) afterCheck() *tls.Certificate {
	c.checking.Lock()
	defer c.checking.Unlock()
	return c.current.Load()
}

func TestCertificate_AReadThatHangsDoesNotBlockHandshakes(t *testing.T) {
	t.Parallel()
	ca := testca.New(t)
	cert, key := ca.Issue("broker")
	c := certificate{certFile: cert, keyFile: key, log: slog.New(slog.DiscardHandler)}
	text, err := os.ReadFile(cert)
	// Opening a named pipe blocks until it has a writer.
	if err := errors.Join(err, c.load(), os.Remove(cert), syscall.Mkfifo(cert, 0o600)); err != nil {
		t.Fatal(err)
	}
	first := c.current.Load()
	c.checked, c.changed = time.Time{}, [2]time.Time{}
	for range 3 {
		if got, err := c.get(nil); got != first || err != nil {
			t.Fatalf("the previous certificate is not served: %v", err)
		}
	}
	if err := os.WriteFile(cert, text, 0o600); err != nil {
		t.Fatal(err)
	}
	if c.afterCheck() == first {
		t.Error("the certificate was not reloaded when the read ended")
	}
}

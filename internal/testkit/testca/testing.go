package testca

import (
	"crypto/tls"
	"testing"
)

// Authority is a Signer that belongs to a test, which its methods fail on an error.
type Authority struct {
	*Signer
	t testing.TB
}

// New returns a new authority whose files are removed with the test.
func New(t testing.TB) *Authority {
	t.Helper()
	s, err := Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	return &Authority{s, t}
}

// Issue is Signer.Issue.
func (a *Authority) Issue(name string, addrs ...string) (certFile, keyFile string) {
	a.t.Helper()
	certFile, keyFile, err := a.Signer.Issue(name, addrs...)
	if err != nil {
		a.t.Fatal(err)
	}
	return certFile, keyFile
}

// Pair issues a certificate and loads it.
func (a *Authority) Pair(name string) tls.Certificate {
	a.t.Helper()
	pair, err := tls.LoadX509KeyPair(a.Issue(name))
	if err != nil {
		a.t.Fatal(err)
	}
	return pair
}

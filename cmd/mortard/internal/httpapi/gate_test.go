package httpapi

import (
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/mortarmq/mortarmq/internal/access"
)

func TestGate_RequestsFromOtherHosts(t *testing.T) {
	log := slog.New(slog.DiscardHandler)
	open := access.New(access.Options{Logger: log})
	tokens := access.New(access.Options{Logger: log, TokenDigests: []access.Digest{sha256.Sum256([]byte("t"))}})
	verified := &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{}}}
	for _, c := range []struct {
		name     string
		gate     *Gate
		remote   string
		tls      *tls.ConnectionState
		admitted bool
	}{
		{"loopback without tokens", &Gate{Access: open}, "[::1]:1", nil, true},
		{"remote without tokens", &Gate{Access: open}, "192.0.2.1:1", nil, false},
		{"remote with a token", &Gate{Access: tokens}, "192.0.2.1:1", nil, true},
		{"remote without the required certificate", &Gate{Access: tokens, ClientCertificates: true}, "192.0.2.1:1", new(tls.ConnectionState), false},
		{"remote with it", &Gate{Access: tokens, ClientCertificates: true}, "192.0.2.1:1", verified, true},
	} {
		r := httptest.NewRequest(http.MethodGet, "http://localhost/api/v1/topics", nil) // never sent
		r.RemoteAddr, r.TLS = c.remote, c.tls
		r.Header.Set("Authorization", "Bearer t")
		if _, refusal := c.gate.admit(r); (refusal == nil) != c.admitted {
			t.Errorf("%s: refusal %v", c.name, refusal)
		}
	}
}

// Package testissuer is an OpenID Connect issuer on loopback, for tests.
package testissuer

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
)

const (
	// Audience is that of all valid tokens.
	Audience = "mq"
	// Lifetime is that of the tokens from the token endpoint, unless SetLifetime changes it.
	Lifetime = 10 * time.Second
)

// Claims add to or replace those of a valid token. A nil value removes one.
type Claims = map[string]any

// Issuer serves discovery, /keys, and /token, whose subject is the client id. It is safe for concurrent use.
type Issuer struct {
	URL string
	// KeysDown and TokensDown make those endpoints respond with status 503.
	KeysDown, TokensDown atomic.Bool

	lifetime atomic.Int64

	mu     sync.Mutex
	keys   []jose.JSONWebKey // the last one signs
	signed []string
}

// NewSigner returns an issuer that only signs, and has no server.
func NewSigner() *Issuer {
	i := &Issuer{URL: "signer"}
	i.SetLifetime(Lifetime)
	i.Rotate()
	return i
}

// New starts an issuer that ends with the test.
func New(t testing.TB) *Issuer {
	i := NewSigner()
	server := httptest.NewUnstartedServer(http.HandlerFunc(i.serve))
	i.URL = "http://" + server.Listener.Addr().String()
	server.Start()
	t.Cleanup(server.Close)
	return i
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func (i *Issuer) serve(w http.ResponseWriter, r *http.Request) {
	var body any = Claims{"issuer": i.URL, "jwks_uri": i.URL + "/keys"}
	switch path := r.URL.Path; {
	case path == "/token" && i.TokensDown.Load(), path != "/token" && i.KeysDown.Load():
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	case path == "/token":
		client, _, _ := r.BasicAuth()
		body = Claims{"access_token": i.Token(client, time.Duration(i.lifetime.Load())), "token_type": "Bearer"}
	case path == "/keys":
		body = i.PublicKeys()
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(body)
}

// SetLifetime sets the lifetime of the tokens from the token endpoint.
func (i *Issuer) SetLifetime(d time.Duration) { i.lifetime.Store(int64(d)) }

// PublicKeys returns what /keys serves.
func (i *Issuer) PublicKeys() (set jose.JSONWebKeySet) {
	i.mu.Lock()
	defer i.mu.Unlock()
	for _, key := range i.keys {
		set.Keys = append(set.Keys, key.Public())
	}
	return set
}

// AuthFile returns an auth file that trusts the issuer. In users, ISSUER stands for its name.
func (i *Issuer) AuthFile(users ...string) []byte {
	return fmt.Appendf(nil, `{"issuers": [{"issuer": %q, "audience": %q}], "users": [%s]}`, i.URL, Audience,
		strings.ReplaceAll(strings.Join(users, ",\n"), "ISSUER", i.URL))
}

// User returns a user for AuthFile whose subject is its name. more are further members of the object.
func User(name, more string) string {
	return fmt.Sprintf(`{"name": %q, "oidc": [{"issuer": "ISSUER", "claims": {"sub": %[1]q}}], %s}`, name, more)
}

func newKey() jose.JSONWebKey {
	return jose.JSONWebKey{Key: must(rsa.GenerateKey(rand.Reader, 2048)), KeyID: rand.Text(), Algorithm: "RS256"}
}

// Rotate signs with a new key at once, and keeps publishing the old ones.
func (i *Issuer) Rotate() {
	key := newKey()
	i.mu.Lock()
	defer i.mu.Unlock()
	i.keys = append(i.keys, key)
}

// Withdraw is Rotate, but stops publishing the old keys.
func (i *Issuer) Withdraw() {
	key := newKey()
	i.mu.Lock()
	defer i.mu.Unlock()
	i.keys = []jose.JSONWebKey{key}
}

func (i *Issuer) key() jose.JSONWebKey {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.keys[len(i.keys)-1]
}

// Token returns a token that is valid for the given time.
func (i *Issuer) Token(subject string, lifetime time.Duration) string {
	return i.Sign(subject, Claims{"exp": time.Now().Add(lifetime).Unix()})
}

// Sign returns a token that is valid for an hour, unless changes say otherwise.
func (i *Issuer) Sign(subject string, changes Claims) string {
	return i.sign(jose.RS256, i.key(), subject, changes)
}

func (i *Issuer) sign(algorithm jose.SignatureAlgorithm, key jose.JSONWebKey, subject string, changes Claims) string {
	now := time.Now().Unix()
	claims := Claims{"iss": i.URL, "aud": Audience, "sub": subject, "iat": now, "exp": now + 3600, "jti": rand.Text()}
	maps.Copy(claims, changes)
	maps.DeleteFunc(claims, func(_ string, v any) bool { return v == nil })
	signer := must(jose.NewSigner(jose.SigningKey{Algorithm: algorithm, Key: key}, nil))
	token := must(must(signer.Sign(must(json.Marshal(claims)))).CompactSerialize())
	i.mu.Lock()
	defer i.mu.Unlock()
	i.signed = append(i.signed, token)
	return token
}

// Signed returns all tokens so far.
func (i *Issuer) Signed() []string {
	i.mu.Lock()
	defer i.mu.Unlock()
	return slices.Clone(i.signed)
}

// Invalid is a token with one defect, and a part of the reason with which a broker must refuse it.
type Invalid struct{ Defect, Token, Reason string }

// InvalidTokens returns tokens of a subject that no port may accept.
func (i *Issuer) InvalidTokens(subject string) []Invalid {
	key, wrong := i.key(), newKey()
	wrong.KeyID = key.KeyID
	shared := jose.JSONWebKey{Key: must(x509.MarshalPKIXPublicKey(key.Public().Key)), KeyID: key.KeyID}
	parts, other := strings.Split(i.Sign(subject, nil), "."), strings.Split(i.Sign("other", nil), ".")
	none := base64.RawURLEncoding.EncodeToString([]byte(`{"alg":"none"}`))
	const signature, algorithm = "not signed with a key of its issuer", "asymmetric algorithm"
	return []Invalid{
		{"expired", i.Token(subject, -time.Second), "has expired"},
		{"expired long ago", i.Token(subject, -time.Hour), "has expired"},
		{"no expiry", i.Sign(subject, Claims{"exp": nil}), "no exp claim"},
		{"not yet valid", i.Sign(subject, Claims{"nbf": time.Now().Unix() + 3000}), "not before"},
		{"unsigned", none + "." + parts[1] + ".", algorithm},
		{"signature removed", parts[0] + "." + parts[1] + ".", signature},
		{"another token's signature", parts[0] + "." + parts[1] + "." + other[2], signature},
		{"wrong key", i.sign(jose.RS256, wrong, subject, nil), signature},
		{"HMAC with the public key", i.sign(jose.HS256, shared, subject, nil), algorithm},
		{"not the key's algorithm", i.sign(jose.PS256, key, subject, nil), signature},
		{"another issuer", i.Sign(subject, Claims{"iss": i.URL + "/other"}), "is not in the broker's auth_file"},
		{"no issuer", i.Sign(subject, Claims{"iss": nil}), "is not in the broker's auth_file"},
		{"another audience", i.Sign(subject, Claims{"aud": "other"}), "audience"},
		{"no audience", i.Sign(subject, Claims{"aud": nil}), "audience"},
		{"unknown subject", i.Sign(subject+"2", nil), "match no user"},
	}
}

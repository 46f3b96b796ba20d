package issuer

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rsa"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"maps"
	"math/big"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/access/keycache"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/internal/testkit/testissuer"
)

var (
	quiet        = slog.New(slog.DiscardHandler)
	sharedSigner = sync.OnceValue(testissuer.NewSigner)
)

func wantError(t *testing.T, what string, err error, want string) {
	t.Helper()
	if !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("%s: got %v, want %q", what, err, want)
	}
}

func writeFile(t *testing.T, path string, text []byte) string {
	t.Helper()
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// withKeys returns an issuer that has loaded these keys from a file.
func withKeys(t *testing.T, c Config, log *slog.Logger, keys ...any) (*Issuer, error) {
	text, _ := json.Marshal(Claims{"keys": keys})
	c.Name, c.KeysFile = sharedSigner().URL, writeFile(t, filepath.Join(t.TempDir(), "keys"), text)
	i := New(c, nil, log)
	return i, i.refresh(t.Context())
}

func TestVerify_AlwaysChecksAnAudience(t *testing.T) {
	t.Parallel()
	id := sharedSigner()
	for _, c := range []struct {
		claim   string
		changes Claims
		want    string
	}{
		{"", Claims{"aud": []string{"other", "mq"}}, "<nil>"},
		{"", Claims{"aud": nil, "client_id": "mq"}, "set audience_claim"},
		{"", Claims{"aud": "other", "exp": 1}, `its claim aud is "other", not "mq"`},
		{"client_id", Claims{"aud": nil, "client_id": "mq"}, "<nil>"},
		{"client_id", Claims{"client_id": "other"}, `its claim client_id is "other", not "mq"`},
		{"client_id", nil, "has no client_id claim"},
		{"client_id", Claims{"client_id": "mq", "exp": 1}, "has expired"},
		{"scope", Claims{"aud": nil, "scope": "openid mq"}, "<nil>"},
	} {
		i, err := withKeys(t, Config{Audience: "mq", AudienceClaim: c.claim}, quiet, id.PublicKeys().Keys[0])
		if err == nil {
			_, err = i.Verify(id.Sign("a", c.changes), time.Now())
		}
		wantError(t, fmt.Sprint(c), err, c.want)
	}
}

func TestVerify_NamesTheQuirksOfUnusableTokens(t *testing.T) {
	t.Parallel()
	id := sharedSigner()
	key := id.PublicKeys().Keys[0]
	i, err := withKeys(t, Config{Audience: "mq"}, quiet, key)
	wantError(t, "keys", err, "<nil>")
	parts := strings.Split(id.Sign("a", nil), ".")
	header := base64.RawURLEncoding.EncodeToString(fmt.Appendf(nil, `{"alg":"RS256","kid":%q,"nonce":"n"}`, key.KeyID))
	for want, token := range map[string]string{
		"its header has a nonce": header + "." + parts[1] + "." + parts[2],
		"base64 padding":         parts[0] + "." + parts[1] + "==." + parts[2],
	} {
		if name, ok := Claimed(token); !ok || name != id.URL {
			t.Errorf("%s: the token claims %q, %v", want, name, ok)
		}
		_, err := i.Verify(token, time.Now())
		wantError(t, want, err, want)
	}
}

func TestKeys_AreUsedAsTheyComeOrRefusedByName(t *testing.T) {
	t.Parallel()
	id := sharedSigner()
	token, key := id.Sign("a", nil), id.PublicKeys().Keys[0]
	n := key.Key.(*rsa.PublicKey).N.Bytes()
	plain := Claims{"kty": "RSA", "kid": key.KeyID, "n": base64.RawURLEncoding.EncodeToString(n), "e": "AQAB"}
	other := maps.Clone(plain)
	other["kid"] = "other"
	for _, c := range []struct {
		changes Claims
		reason  string
	}{
		{Claims{"n": base64.URLEncoding.EncodeToString(n)}, ""},
		{Claims{"n": base64.StdEncoding.EncodeToString(append([]byte{0}, n...))}, ""},
		{Claims{"x5t": base64.URLEncoding.EncodeToString(n[:20]), "x5c": []string{"?"}, "x5t#S256": "AB:CD"}, ""},
		{Claims{"n": "?"}, `has a member "n" that is not base64`},
		{Claims{"e": nil}, `lacks the member "e"`},
		{Claims{"e": 65537}, `has a member "e" that is not a string`},
		{Claims{"n": base64.RawURLEncoding.EncodeToString(n[:128])}, "has 1024 bits, and RSA needs 2048 to 8192"},
		{Claims{"d": "AQAB"}, "includes its private key"},
		{Claims{"kty": "oct"}, `has the type "oct"`},
		{Claims{"kty": "EC", "crv": "secp256k1"}, `is on the curve "secp256k1"`},
		{Claims{"kty": "EC", "crv": "P-256", "x": "AQ", "y": "AQ"}, "is invalid: "},
		{Claims{"use": "enc"}, `has the use "enc"`},
	} {
		changed := maps.Clone(plain)
		maps.Copy(changed, c.changes)
		want := "<nil>"
		if c.reason != "" {
			want = fmt.Sprintf("key %q %s", key.KeyID, c.reason)
		}
		_, err := withKeys(t, Config{Audience: "mq"}, quiet, changed)
		wantError(t, "as the only key", err, want)

		var log strings.Builder
		i, err := withKeys(t, Config{Audience: "mq"}, slog.New(slog.NewTextHandler(&log, nil)), other, changed)
		wantError(t, "beside another key", errors.Join(err, i.refresh(t.Context())), "<nil>")
		_, err = i.Verify(token, time.Now())
		wantError(t, "its token", err, want)
		if once := strings.Count(log.String(), key.KeyID) == 1; once != (c.reason != "" && c.changes["use"] == nil) {
			t.Errorf("%v: two fetches logged %q", c.changes, &log)
		}
	}
}

func TestKeys_CoordinatesMayLackOrHaveALeadingZero(t *testing.T) {
	for scalar := int64(1); ; scalar++ {
		private, err := ecdsa.ParseRawPrivateKey(elliptic.P256(), big.NewInt(scalar).FillBytes(make([]byte, 32)))
		if err != nil {
			t.Fatal(err)
		}
		point, _ := private.PublicKey.Bytes()
		if point[1] != 0 {
			continue
		}
		x, y := point[2:33], slices.Concat([]byte{0}, point[33:])
		set, err := parseKeys(fmt.Appendf(nil, `{"keys": [{"kty": "EC", "crv": "P-256", "x": %q, "y": %q}]}`,
			base64.StdEncoding.EncodeToString(x), base64.StdEncoding.EncodeToString(y)))
		if err != nil || !private.PublicKey.Equal(set.keys[0].Key) {
			t.Errorf("got %v, %v", set.keys, err)
		}
		return
	}
}

func TestKeys_StoredOnesApplyOnlyIfTheFirstFetchFails(t *testing.T) {
	t.Parallel()
	id, dir, now := testissuer.New(t), t.TempDir(), time.Now()
	config, token := Config{Name: id.URL, Audience: testissuer.Audience}, id.Sign("a", nil)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	start := func(c Config, wantFetch string) *Issuer {
		t.Helper()
		cache := keycache.Open(dir, func() time.Time { return now }, quiet)
		i := New(c, cache, quiet)
		if _, err := i.Verify(token, time.Now()); !errors.Is(err, ErrKeysPending) {
			t.Errorf("before the first fetch: %v", err)
		}
		wantError(t, "the first fetch", i.refresh(t.Context()), wantFetch)
		cache.Run(ended)
		return i
	}
	want := func(what string, i *Issuer, want error) {
		t.Helper()
		if _, err := i.Verify(token, time.Now()); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", what, err, want)
		}
	}
	start(config, "<nil>")

	id.KeysDown.Store(true)
	now = now.Add(keycache.MaxAge)
	restarted, moved := start(config, "status 503"), config
	want("during an outage", restarted, nil)
	moved.KeysURL = id.URL + "/keys"
	want("with other settings", start(moved, "other settings"), ErrKeysPending)

	now = now.Add(time.Second)
	want("too late", start(config, "not within the last 24 hours"), ErrKeysPending)
	wantError(t, "a later fetch", restarted.refresh(t.Context()), "status 503")
	want("a running node", restarted, nil)

	id.Withdraw()
	id.KeysDown.Store(false)
	wantError(t, "after the outage", restarted.refresh(t.Context()), "<nil>")
	want("a withdrawn key", restarted, ErrKeysPending)
}

// guardedIssuer is like the API server of Kubernetes: it has a private CA, and serves only the bearer of a token.
type guardedIssuer struct {
	*httptest.Server
	token, keysURL atomic.Value // an empty token admits anybody
	certificate    atomic.Pointer[tls.Certificate]
	sawToken       atomic.Bool
}

func startGuardedIssuer(t *testing.T, ca *testca.Authority, token string) *guardedIssuer {
	g := new(guardedIssuer)
	g.Server = httptest.NewUnstartedServer(g)
	g.token.Store(token)
	g.certificate.Store(new(ca.Pair("issuer")))
	g.keysURL.Store("https://" + g.Listener.Addr().String() + "/keys")
	g.TLS = &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
		return &tls.Config{Certificates: []tls.Certificate{*g.certificate.Load()}}, nil
	}}
	g.Config.ErrorLog = log.New(io.Discard, "", 0)
	g.StartTLS()
	t.Cleanup(g.Close)
	return g
}

func (g *guardedIssuer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	sent, token := r.Header.Get("Authorization"), g.token.Load().(string)
	if sent != "" {
		g.sawToken.Store(true)
	}
	switch {
	case token != "" && sent != "Bearer "+token:
		w.WriteHeader(http.StatusForbidden)
	case r.URL.Path == "/keys":
		json.NewEncoder(w).Encode(sharedSigner().PublicKeys())
	case r.URL.Path == "/moved":
		http.Redirect(w, r, g.keysURL.Load().(string), http.StatusFound)
	default:
		json.NewEncoder(w).Encode(Claims{"issuer": "https://" + r.Host, "jwks_uri": g.keysURL.Load()})
	}
}

func TestFetch_SendsTheTokenOnlyWhereItIsNeeded(t *testing.T) {
	t.Parallel()
	ca := testca.New(t)
	g, api, public := startGuardedIssuer(t, ca, "t"), startGuardedIssuer(t, ca, "t"), startGuardedIssuer(t, ca, "")
	token := writeFile(t, filepath.Join(t.TempDir(), "token"), []byte("t\n"))
	wrong := writeFile(t, token+".wrong", []byte("wrong"))
	for _, c := range []struct {
		tokenFile, keysURL string
		keysAt             *guardedIssuer
		want               string
	}{
		{"", "", g, "status 403: if it needs a bearer token, set the issuer's token_file"},
		{wrong, "", g, "status 403: it refuses the token in token_file"},
		{token + ".missing", "", g, "token_file: open"},
		{token, "", g, "<nil>"},
		{token, "", api, "<nil>"},
		{token, "", public, "<nil>"},
		{token, g.URL + "/moved", g, "<nil>"},
		{token, g.URL + "/moved", public, "<nil>"},
		{token, g.URL + "/moved", api, "the token does not follow a redirect"},
	} {
		g.keysURL.Store(c.keysAt.URL + "/keys")
		config := Config{Name: g.URL, KeysURL: c.keysURL, CAFile: ca.File, TokenFile: c.tokenFile}
		wantError(t, fmt.Sprint(config), New(config, nil, quiet).refresh(t.Context()), c.want)
	}
	if public.sawToken.Load() {
		t.Error("a server that needs no token got it")
	}
}

// On a hosted Kubernetes cluster the issuer is a public server, whose certificate is not from the cluster's CA.
func TestFetch_TakesAPublicIssuersKeysFromTheAPIServer(t *testing.T) {
	t.Parallel()
	clusterCA := testca.New(t)
	api, public := startGuardedIssuer(t, clusterCA, "t"), startGuardedIssuer(t, testca.New(t), "")
	token := writeFile(t, filepath.Join(t.TempDir(), "token"), []byte("t"))
	config := Config{Name: public.URL, Audience: "mq", CAFile: clusterCA.File, TokenFile: token}
	wantError(t, "by discovery", New(config, nil, quiet).refresh(t.Context()), "or set jwks_url")

	config.KeysURL = api.URL + "/keys"
	wantError(t, "with jwks_url", New(config, nil, quiet).refresh(t.Context()), "<nil>")
}

func TestFetch_FollowsItsFiles(t *testing.T) {
	t.Parallel()
	old, next := testca.New(t), testca.New(t)
	g, token := startGuardedIssuer(t, old, "old"), writeFile(t, filepath.Join(t.TempDir(), "token"), []byte("old"))
	i := New(Config{Name: g.URL, CAFile: old.File, TokenFile: token}, nil, quiet)
	wantError(t, "at first", i.refresh(t.Context()), "<nil>")
	writeFile(t, token, nil)
	writeFile(t, old.File, nil)
	wantError(t, "with empty files", i.refresh(t.Context()), "<nil>")

	g.token.Store("next")
	g.certificate.Store(new(next.Pair("issuer")))
	writeFile(t, token, []byte("next"))
	old.Replace(old.File, next.File)
	await.Until(t, "the new files are used", func() error { return i.refresh(t.Context()) })

	local, err := withKeys(t, Config{Audience: "mq"}, quiet, sharedSigner().PublicKeys().Keys[0])
	wantError(t, "jwks_file", err, "<nil>")
	writeFile(t, local.KeysFile, []byte(`{"keys": [{"kty`))
	wantError(t, "half a jwks_file", local.refresh(t.Context()), "not a JWK set")
	_, err = local.Verify(sharedSigner().Sign("a", nil), time.Now())
	wantError(t, "the previous key", err, "<nil>")
	successor := testissuer.NewSigner()
	keys, _ := json.Marshal(successor.PublicKeys())
	writeFile(t, local.KeysFile, keys)
	wantError(t, "a new jwks_file", local.refresh(t.Context()), "<nil>")
	_, err = local.Verify(successor.Sign("a", nil), time.Now())
	wantError(t, "the new key", err, "<nil>")
}

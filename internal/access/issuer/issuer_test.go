package issuer

import (
	"context"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/testissuer"
)

func TestKeys_FollowRotationsAndOutlastOutagesWithFewFetches(t *testing.T) {
	t.Parallel()
	id, stranger := testissuer.New(t), testissuer.New(t)
	synctest.Test(t, func(t *testing.T) {
		var fetches atomic.Int32
		i := New(Config{Name: id.URL, Audience: testissuer.Audience}, nil, quiet)
		i.Keys.fetch = func(context.Context) (keySet, error) {
			fetches.Add(1)
			if id.KeysDown.Load() {
				return keySet{}, errors.New("down")
			}
			keys := id.PublicKeys().Keys
			return keySet{keys: keys[max(len(keys)-2, 0):]}, nil
		}
		want := func(token string, wantErr error, wantFetches int32) {
			t.Helper()
			synctest.Wait()
			_, err := i.Verify(token, time.Now())
			synctest.Wait()
			if !errors.Is(err, wantErr) || fetches.Load() != wantFetches {
				t.Fatalf("got %v after %d fetches, want %v after %d", err, fetches.Load(), wantErr, wantFetches)
			}
		}
		first := id.Sign("a", nil)
		want(first, ErrKeysPending, 0)
		go i.Run(t.Context(), func(error) {})
		want(first, nil, 1)

		id.Rotate()
		second, foreign := id.Sign("a", nil), stranger.Sign("a", Claims{"iss": id.URL})
		want(second, ErrKeysPending, 2)
		want(second, nil, 2)
		for range 100 {
			want(foreign, ErrKeysPending, 2)
		}
		time.Sleep(retryInterval)
		want(foreign, errSignature, 3)

		id.KeysDown.Store(true)
		time.Sleep(60 * retryInterval)
		want(first, nil, 63)
		id.KeysDown.Store(false)
		time.Sleep(2 * retryInterval)
		want(first, nil, 64)

		id.Rotate() // withdraws the first key
		time.Sleep(refreshInterval)
		want(id.Sign("a", nil), nil, 65)
		want(first, ErrKeysPending, 66)
		want(first, errSignature, 66)
	})
}

func TestFetch_TrustsOnlyWhatIsConfigured(t *testing.T) {
	t.Parallel()
	id := testissuer.New(t)
	keys, _ := json.Marshal(id.PublicKeys())
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/keys":
			w.Write(keys)
		case "/plain":
			http.Redirect(w, r, id.URL+"/keys", http.StatusFound)
		case "/loop":
			http.Redirect(w, r, "/loop", http.StatusFound)
		case "/large":
			w.Write(make([]byte, maxDocumentBytes+1))
		case "/symmetric":
			fmt.Fprint(w, `{"keys": [{"kty": "oct", "k": "c2VjcmV0"}, {"kty": "future"}]}`)
		default:
			fmt.Fprintf(w, `{"issuer": "https://%s", "jwks_uri": "%s/keys"}`, r.Host, id.URL)
		}
	}))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	ca, file := filepath.Join(t.TempDir(), "ca"), filepath.Join(t.TempDir(), "keys")
	os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600)
	os.WriteFile(file, keys, 0o600)
	at := func(path string) Config { return Config{KeysURL: server.URL + path, CAFile: ca} }
	for config, want := range map[Config]string{
		at("/keys"): "<nil>", {Name: id.URL}: "<nil>", {KeysFile: file}: "<nil>",
		{KeysURL: server.URL + "/keys?secret"}: "certificate",
		{Name: server.URL, CAFile: ca}:         "jwks_uri: the URL does not use https",
		{Name: id.URL + "/"}:                   "calls itself",
		{KeysFile: ca}:                         "not a JWK set",
		at("/plain"):                           "does not use https",
		at("/loop"):                            "redirects",
		at("/large"):                           "exceeds",
		at("/symmetric"):                       "no public signing key",
	} {
		_, err := (&fetcher{Config: config}).fetch(t.Context())
		if got := fmt.Sprint(err); !strings.Contains(got, want) || strings.Contains(got, "secret") {
			t.Errorf("%+v: got %v, want %q", config, err, want)
		}
	}
}

func TestClaims_ANameIsNotHiddenByOneThatBeginsAlike(t *testing.T) {
	roles := func(role string) map[string]any { return map[string]any{"roles": []any{role}} }
	claims := Claims{"resource_access": map[string]any{
		"mq": roles("a"), "mq.prod": roles("b"), "mq.prod.eu": roles("c"), "mq.roles": roles("d"),
	}}
	for client, own := range map[string]string{"mq": "a", "mq.prod": "b", "mq.prod.eu": "c", "mq.roles": "d", "mq.x": ""} {
		for _, role := range []string{"a", "b", "c", "d"} {
			if got := claims.Match(map[string]string{"resource_access." + client + ".roles": role}); got != (role == own) {
				t.Errorf("client %s has role %s: got %v", client, role, got)
			}
		}
	}
}

func TestClaims_Match(t *testing.T) {
	claims := Claims{
		"sub": "a b", "scope": "read write", "groups": []any{"x", "y"}, "verified": true, "id": json.Number("7"),
		"kubernetes.io": map[string]any{"pod": map[string]any{"name": "p"}},
	}
	for rule, want := range map[string]bool{
		"sub=a b": true, "sub=a": false, "Sub=a b": false, "scope=write": true, "scope=rea": false, "groups=y": true,
		"groups=z": false, "verified=true": true, "id=7": true, "kubernetes.io.pod.name=p": true, "missing=": false,
	} {
		name, value, _ := strings.Cut(rule, "=")
		if got := claims.Match(map[string]string{name: value}); got != want {
			t.Errorf("%s: got %v", rule, got)
		}
	}
	if claims.Match(map[string]string{"id": "7", "groups": "z"}) {
		t.Error("one of two claims was enough")
	}
}

package access

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/xdg-go/scram"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testissuer"
)

func TestOIDC_SessionsFollowTokensAndRules(t *testing.T) {
	t.Parallel()
	id, now := testissuer.New(t), time.Now()
	shop := testissuer.User("shop", `"publish": ["a"]`)
	team := `{"name": "team", "oidc": [{"issuer": "ISSUER", "claims": {"groups": "dev"}}]}`
	c := New(Options{Rules: new(Rules), Logger: slog.New(slog.DiscardHandler), Now: func() time.Time { return now }})
	w := watcher{c: c, path: filepath.Join(t.TempDir(), "users.json")}
	load := func(text []byte) {
		os.WriteFile(w.path, text, 0o600)
		w.poll()
	}
	load(id.AuthFile(shop, team))
	go c.Run(t.Context(), "")
	login := func(token string) (s *Session) {
		await.Until(t, "the token is accepted", func() (err error) {
			s, err = c.AwaitLogin(t.Context(), []byte(token), Origin{})
			return err
		})
		return s
	}
	dev := testissuer.Claims{"groups": []string{"dev"}}
	first, second := id.Sign("shop", dev), id.Token("shop", 2*time.Hour)
	s, ann := login(first), login(id.Sign("ann", dev))
	if s.User() != "shop" || ann.User() != "team" || ann.LoginKey() == login(id.Sign("bob", dev)).LoginKey() {
		t.Fatalf("got users %s and %s, or two subjects share a key", s.User(), ann.User())
	}
	large := id.Sign("shop", testissuer.Claims{"padding": strings.Repeat("x", 16<<10)})
	if _, err := c.Login([]byte(large), Origin{}); !strings.Contains(fmt.Sprint(err), "limit") {
		t.Errorf("a large token: got %v", err)
	}

	overage := id.Sign("ann", testissuer.Claims{
		"_claim_names": testissuer.Claims{"groups": "src1"}, "_claim_sources": testissuer.Claims{"src1": struct{}{}},
	})
	if _, err := c.Login([]byte(overage), Origin{}); !strings.Contains(fmt.Sprint(err), `left out the claim "groups"`) {
		t.Errorf("a token with too many groups: got %v", err)
	}

	now = now.Add(90 * time.Minute)
	later := login(second)
	if newest, _ := s.TokenSource()(t.Context()); newest != second || later.LoginKey() != s.LoginKey() {
		t.Error("the second token does not continue the first one's login")
	}
	if !errors.Is(s.Renew(ann), errOtherUser) || !s.Expired() || s.Renew(later) != nil || s.Expired() {
		t.Error("a token of the same user, and no other, must renew the session")
	}

	login(id.Sign("shop", testissuer.Claims{"iat": now.Unix(), "exp": now.Unix() + 30}))
	now = now.Add(time.Minute)
	if newest, _ := s.TokenSource()(t.Context()); newest != second {
		t.Error("another client's expired token has displaced a valid one")
	}

	var sent Identity
	text, _ := json.Marshal(s.Identity())
	json.Unmarshal(text, &sent)
	if resumed, ok := c.Resume(sent, "http"); !ok || resumed.User() != "shop" {
		t.Errorf("%s was not resumed", text)
	}
	if _, ok := c.Resume(Identity{Digest: sent.Login.Digest}, "http"); ok {
		t.Error("an entry works as a token")
	}

	now = time.Now()
	before := c.RulesDigest()
	id.KeysDown.Store(true) // a reload keeps the keys
	load(id.AuthFile(team, shop))
	if login(first).User() != "team" || s.Revoked() || c.RulesDigest() == before {
		t.Error("the order of users must decide new logins and the digest, and end no session")
	}
	for audience, revoked := range map[string]bool{
		`"other"`: true, `"mq", "audience_claim": "azp"`: true, `"mq", "audience_claim": "aud"`: false,
	} {
		load([]byte(strings.Replace(string(id.AuthFile(team, shop)), `"mq"`, audience, 1)))
		if _, resumed := c.Resume(sent, "http"); resumed == revoked {
			t.Errorf("with the audience %s: resumed %v", audience, resumed)
		}
	}
	load([]byte(strings.Replace(string(id.AuthFile(team, shop)), `"mq"`, `"other"`, 1)))
	if !s.Revoked() {
		t.Error("a session outlives its audience")
	}
	await.Equal(t, "unused tokens are forgotten", 0, func() int {
		runtime.GC()
		c.oidc.newest.mu.Lock()
		defer c.oidc.newest.mu.Unlock()
		return len(c.oidc.newest.byKey)
	})
}

func TestRulesDigest_DependsOnlyOnWhatTheRulesMean(t *testing.T) {
	base := newRig(t, entry("a", `"publish": ["x", "y"]`), entry("b", "")).RulesDigest()
	for more, same := range map[string]bool{
		`"description": "d"`: true, `"groups": ["*"]`: true, `"admin": []`: true, `"monitor": false`: true,
		`"monitor": true`: false, `"groups": []`: false, `"admin": ["x"]`: false, `"consume": ["x"]`: false,
		`"certificates": ["CN=a"]`: false, `"consume_bytes_per_second": 1`: false,
	} {
		got := newRig(t, entry("b", ""), entry("a", `"publish": ["y", "x", "y"], `+more)).RulesDigest()
		if (got == base) != same {
			t.Errorf("with %s, the digest is the same: %v", more, !same)
		}
	}
}

func TestSCRAM_DoesNotRevealWhoExists(t *testing.T) {
	verifier, _ := HashPassword(SCRAMSHA256, "pencil")
	user := fmt.Sprintf(`{"name": "a", "scram": [%q]}`, verifier)
	r := newRig(t, user)
	try := func(r *rig, name, password string) (salt string, s *Session, err error) {
		client, _ := scram.SHA256.NewClient(name, password, "")
		ours, theirs := r.BeginSCRAM(SCRAMSHA256, Origin{}), client.NewConversation()
		message, _ := theirs.Step("")
		challenge, s, err := ours.Step([]byte(message))
		if s != nil || err != nil {
			t.Fatalf("%s: the first step ended with %v, %v", name, s, err)
		}
		_, salt, _ = strings.Cut(string(challenge), ",s=")
		message, _ = theirs.Step(string(challenge))
		_, s, err = ours.Step([]byte(message))
		return salt, s, err
	}
	known, s, err := try(r, "a", "pencil")
	if err != nil || s.User() != "a" || r.BeginSCRAM(SCRAMSHA512, Origin{}) != nil {
		t.Fatalf("got %v, or an unused mechanism is offered", err)
	}
	_, _, wrong := try(r, "a", "pen")
	invented, _, unknown := try(r, "hunter2", "pencil")
	elsewhere, _, _ := try(newRig(t, user), "hunter2", "x")
	if !errors.Is(wrong, errWrongPassword) || !errors.Is(unknown, errWrongPassword) {
		t.Errorf("got %v and %v", wrong, unknown)
	}
	if invented != elsewhere || invented == known || len(invented) != len(known) {
		t.Errorf("the salts are %s, %s and %s", known, invented, elsewhere)
	}
	if strings.Contains(r.out.String(), "hunter2") {
		t.Errorf("an unknown name is logged: %s", &r.out)
	}
	changed, _ := HashPassword(SCRAMSHA256, "new")
	r.set(strings.Replace(user, verifier, changed, 1))
	if !s.Revoked() {
		t.Error("a session outlives its password")
	}
}

func TestParse_RefusesUnsafeOrUselessLogins(t *testing.T) {
	issuers := func(more string) string { return `{"users": [], "issuers": [{"issuer": "i"` + more + `}]}` }
	rule := func(claims string) string { return file(entry("a", `"oidc": [{"issuer": "i", "claims": `+claims+`}]`)) }
	const certificate = `"certificates": ["CN=a,O=b\\, c", "spiffe://example/a"]`
	for _, c := range [][2]string{
		{issuers(``), `has no "audience"`},
		{issuers(`, "audience": ""`), "must have 1 to"},
		{issuers(`, "audience": "a"`), "discovered"},
		{issuers(`, "jwks_url": "http://id.example/"`), "only on loopback"},
		{issuers(`, "jwks_url": "https://a:hunter2@id.example/"`), "password"},
		{issuers(`, "jwks_file": "keys"`), "absolute"},
		{issuers(`, "token_file": "token"`), "absolute"},
		{issuers(`, "jwks_file": "/keys", "token_file": "/token"`), "nothing is fetched"},
		{issuers(`, "audience_claim": "client_id"`), `has no "audience"`},
		{issuers(`, "audience_claim": ""`), "must have 1 to"},
		{issuers(`, "audience_claim": "iss"`), "all tokens of the issuer share"},
		{rule(`{"sub": "a"}`), `line 2: issuer "i" is not in "issuers"`},
		{rule(`{}`), "1 to 16 claims"},
		{rule(`null`), "1 to 16 claims"},
		{rule(`{"a": "b", "a": "c"}`), "twice"},
		{file(entry("a", `"scram": ["hunter2"]`)), "hash-password"},
		{file(entry("a", `"scram": ["SCRAM-SHA-256$4096:AAAA$AAAA:AAAA"]`)), "hash-password"},
		{file(entry("a", `"scram": ["SCRAM-SHA-256$1:AAAA$AAAA:AAAA"]`)), "iterations"},
		{file(entry("a", `"certificates": ["CN=a, O=b"]`)), "without spaces"},
		{file(entry("a", `"monitor": "true"`)), "true or false"},
		{file(entry("a", certificate)), "<nil>"},
		{file(entry("a", certificate), entry("b", certificate)), "already belongs"},
	} {
		_, err := Parse([]byte(c[0]))
		if got := fmt.Sprint(err); !strings.Contains(got, c[1]) || strings.Contains(got, "hunter2") {
			t.Errorf("%s: got %v, want %q", c[0], err, c[1])
		}
	}
}

// Receipts depend on the key, so it must not change between releases, or with the logins before it.
func TestLoginKey_DependsOnlyOnTheLogin(t *testing.T) {
	c := New(Options{})
	for _, token := range []string{"a", "a", "b", "a"} {
		s, err := c.Login([]byte(token), Origin{})
		if err != nil {
			t.Fatal(err)
		}
		digest := sha256.Sum256([]byte(token))
		text := fmt.Appendf(nil, `["(anonymous)","",%q,""]`, base64.StdEncoding.EncodeToString(digest[:]))
		if got, want := s.LoginKey(), fmt.Sprintf("%x", sha256.Sum256(text)); got != want {
			t.Errorf("token %q: got the key %s, want %s", token, got, want)
		}
	}
}

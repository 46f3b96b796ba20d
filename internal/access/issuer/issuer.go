// Package issuer verifies the JWTs of an OpenID Connect issuer. Verification uses only keys that are already in memory,
// so event loops may call it.
package issuer

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"github.com/go-jose/go-jose/v4"

	"github.com/mortarmq/mortarmq/internal/access/keycache"
)

// MaxTokenBytes is the size limit of a JWT.
const MaxTokenBytes = 16 << 10

// Config is one entry of an auth file's issuers. Without KeysURL and KeysFile, the keys are found by discovery.
type Config struct {
	Name     string // the claim iss
	Audience string
	// AudienceClaim is the claim that must have Audience. Empty means aud.
	AudienceClaim string
	KeysURL       string
	KeysFile      string
	CAFile        string
	TokenFile     string // a bearer token for discovery and keys
}

// Errors of Verify that callers tell apart. No error of this package repeats a token.
var (
	ErrExpired = errors.New("the token has expired")
	// ErrKeysPending means that the token's key may be one that has not been fetched yet.
	ErrKeysPending = errors.New("the issuer's current keys have not been fetched yet")

	errAlgorithm = errors.New("the token is malformed, unsigned, or not signed with an asymmetric algorithm")
	errSignature = errors.New("the token is not signed with a key of its issuer")
)

// ExpiredError is ErrExpired for a token whose signature, issuer and audience are right.
type ExpiredError struct{ Ago time.Duration }

func (ExpiredError) Error() string { return ErrExpired.Error() }
func (ExpiredError) Unwrap() error { return ErrExpired }

// algorithms are all asymmetric. With HMAC, a public key could serve as the secret.
var algorithms = []jose.SignatureAlgorithm{
	jose.RS256, jose.RS384, jose.RS512, jose.PS256, jose.PS384, jose.PS512,
	jose.ES256, jose.ES384, jose.ES512, jose.EdDSA,
}

// Issuer is safe for concurrent use. It has no keys until Run has fetched them.
type Issuer struct {
	Config
	*Keys
}

// New returns an Issuer. cache may be nil.
func New(c Config, cache *keycache.Cache, log *slog.Logger) *Issuer {
	return &Issuer{c, newKeys(newKeySource(c, cache, log).next)}
}

// Token is a verified JWT.
type Token struct {
	Subject         string
	Issued, Expires time.Time
	Claims          Claims
}

// Claimed returns the issuer that a token names, without verifying it. ok is false if the token is not a JWT.
func Claimed(token string) (name string, ok bool) {
	parts := strings.SplitN(token, ".", 4)
	if len(parts) != 3 {
		return "", false
	}
	var claims struct{ Iss string }
	payload, err := base64.RawURLEncoding.DecodeString(strings.TrimRight(parts[1], "=")) // Verify explains padding
	if err != nil || json.Unmarshal(payload, &claims) != nil {
		return "", false
	}
	return claims.Iss, true
}

// Verify checks a token's signature, issuer, audience and validity period.
func (i *Issuer) Verify(token string, now time.Time) (*Token, error) {
	if len(token) > MaxTokenBytes {
		return nil, fmt.Errorf("the token has %d bytes, and the limit for a JWT is %d", len(token), MaxTokenBytes)
	}
	if strings.Contains(token, "=") {
		return nil, errors.New("the token has base64 padding, which a JWT must not have")
	}
	// The verifier can check only aud, so checkAudience takes its place.
	config := &oidc.Config{SkipClientIDCheck: true, Now: func() time.Time { return now }}
	for _, algorithm := range algorithms {
		config.SupportedSigningAlgs = append(config.SupportedSigningAlgs, string(algorithm))
	}
	signature := &signatureCheck{keys: i.Keys, err: errAlgorithm}
	verified, err := oidc.NewVerifier(i.Name, signature, config).Verify(context.Background(), token)
	if signature.err != nil {
		return nil, signature.err
	}
	var claims Claims
	dec := json.NewDecoder(bytes.NewReader(signature.payload))
	dec.UseNumber() // large ids must not be rounded
	if dec.Decode(&claims) != nil {
		return nil, errors.New("the token's claims are not a JSON object")
	}
	if err := i.checkAudience(claims); err != nil {
		return nil, err
	}
	switch expiry, expired := errors.AsType[*oidc.TokenExpiredError](err); {
	case expired && expiry.Expiry.IsZero():
		return nil, errors.New("the token has no exp claim")
	case expired:
		return nil, ExpiredError{now.Sub(expiry.Expiry)}
	case err != nil:
		return nil, fmt.Errorf("the token's claims are not valid: %.300s", strings.TrimPrefix(err.Error(), "oidc: "))
	}
	return &Token{Subject: verified.Subject, Issued: verified.IssuedAt, Expires: verified.Expiry, Claims: claims}, nil
}

func (c Config) checkAudience(claims Claims) error {
	name := cmp.Or(c.AudienceClaim, "aud")
	value := claims.lookUp(name)
	switch {
	case c.Audience != "" && claims.has(name, c.Audience):
		return nil
	case value != nil:
		return fmt.Errorf("the token is for another audience: its claim %s is %.200q, not %q",
			name, fmt.Sprint(value), c.Audience)
	case c.AudienceClaim == "":
		return errors.New("the token has no aud claim: have the issuer add the audience, " +
			"or set audience_claim to a claim that names it, such as client_id")
	}
	return fmt.Errorf("the token has no %s claim, which is the issuer's audience_claim", name)
}

// signatureCheck is an oidc.KeySet for one token. It keeps its error, which the verifier does not wrap.
type signatureCheck struct {
	keys    *Keys
	payload []byte
	err     error
}

// VerifySignature implements oidc.KeySet.
func (s *signatureCheck) VerifySignature(_ context.Context, token string) ([]byte, error) {
	if signed, err := jose.ParseSignedCompact(token, algorithms); err == nil {
		s.payload, s.err = s.keys.verify(signed)
	}
	return s.payload, s.err
}

// Package issuer verifies the JWTs of an OpenID Connect issuer. Verification uses only keys that are already in memory,
// so event loops may call it.
package issuer

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"github.com/go-jose/go-jose/v4"
)

// MaxTokenBytes is the size limit of a JWT.
const MaxTokenBytes = 16 << 10

// Config is one entry of an auth file's issuers. Without KeysURL and KeysFile, the keys are found by discovery.
type Config struct {
	Name     string // the claim iss
	Audience string
	KeysURL  string
	KeysFile string
	CAFile   string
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

// New returns an Issuer.
func New(c Config) *Issuer { return &Issuer{c, newKeys(c.fetch)} }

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
	payload, err := base64.RawURLEncoding.DecodeString(parts[1])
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
	config := &oidc.Config{ClientID: i.Audience, Now: func() time.Time { return now }}
	for _, algorithm := range algorithms {
		config.SupportedSigningAlgs = append(config.SupportedSigningAlgs, string(algorithm))
	}
	signature := &signatureCheck{keys: i.Keys, err: errAlgorithm}
	verified, err := oidc.NewVerifier(i.Name, signature, config).Verify(context.Background(), token)
	switch expiry, expired := errors.AsType[*oidc.TokenExpiredError](err); {
	case signature.err != nil:
		return nil, signature.err
	case expired && expiry.Expiry.IsZero():
		return nil, errors.New("the token has no exp claim")
	case expired:
		return nil, ExpiredError{now.Sub(expiry.Expiry)}
	case err != nil:
		return nil, fmt.Errorf("the token's claims are not valid: %.300s", strings.TrimPrefix(err.Error(), "oidc: "))
	}
	t := &Token{Subject: verified.Subject, Issued: verified.IssuedAt, Expires: verified.Expiry}
	dec := json.NewDecoder(bytes.NewReader(signature.payload))
	dec.UseNumber() // large ids must not be rounded
	return t, dec.Decode(&t.Claims)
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

package kafka

import (
	"bytes"
	"context"
	"errors"

	"github.com/mortarmq/mortarmq/internal/access"
)

const (
	saslPlain       = "PLAIN"
	saslOAuthBearer = "OAUTHBEARER"
)

var (
	errNoToken  = errors.New("the password must be a MortarMQ token")
	errNoBearer = errors.New("the OAUTHBEARER message has no bearer token")
	// errStaleBearer closes the connection without an error response. Clients then retry, and get a new token by
	// themselves.
	errStaleBearer = errors.New("the OAUTHBEARER token has expired recently")
)

// saslExchange processes a client's next SASL message and returns the response. The exchange is over once it returns a
// session or an error.
type saslExchange func(message []byte) (response []byte, s *access.Session, err error)

// offeredMechanisms returns the SASL mechanisms that can succeed under the current access rules.
func offeredMechanisms(users *access.Controller) []string {
	offered := append([]string{saslPlain}, users.SCRAMMechanisms()...)
	if users.HasIssuers() {
		offered = append(offered, saslOAuthBearer)
	}
	return offered
}

// beginExchange starts a SASL exchange. It returns nil if the mechanism is not offered.
func beginExchange(ctx context.Context, users *access.Controller, mechanism string, from access.Origin) saslExchange {
	if scram := users.BeginSCRAM(mechanism, from); scram != nil {
		return scram.Step
	}
	tokenOf := plainToken
	if mechanism == saslOAuthBearer && users.HasIssuers() {
		tokenOf = bearerToken
	} else if mechanism != saslPlain {
		return nil
	}
	return func(message []byte) ([]byte, *access.Session, error) {
		token, err := tokenOf(message)
		if err != nil {
			return nil, nil, err
		}
		session, err := users.AwaitLogin(ctx, token, from)
		if mechanism == saslPlain && errors.Is(err, access.ErrUnknownToken) {
			err = errNoToken
		} else if mechanism == saslOAuthBearer && access.RecentlyExpired(err) {
			err = errStaleBearer
		}
		return nil, session, err
	}
}

// plainToken returns the password of a PLAIN message (RFC 4616). The token alone decides who the client is.
func plainToken(message []byte) ([]byte, error) {
	if fields := bytes.SplitN(message, []byte{0}, 3); len(fields) == 3 {
		return fields[2], nil
	}
	return nil, errNoToken
}

// bearerToken returns the token of an OAUTHBEARER message (RFC 7628), and ignores its other fields.
func bearerToken(message []byte) ([]byte, error) {
	_, auth, _ := bytes.Cut(message, []byte("\x01auth="))
	auth, _, complete := bytes.Cut(auth, []byte{1})
	scheme, token, _ := bytes.Cut(auth, []byte(" "))
	if !complete || !bytes.EqualFold(scheme, []byte("Bearer")) {
		return nil, errNoBearer
	}
	return bytes.TrimSpace(token), nil
}

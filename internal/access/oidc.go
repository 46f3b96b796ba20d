package access

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/internal/access/issuer"
	"github.com/mortarmq/mortarmq/internal/access/keycache"
	"github.com/mortarmq/mortarmq/internal/logevent"
)

const (
	// keysWait is how long AwaitLogin waits for an issuer's keys. RocketMQ clients give a call 3 s.
	keysWait = 2 * time.Second
	// maxLifetime keeps the arithmetic of listeners and clients from overflowing.
	maxLifetime = 365 * 24 * time.Hour
)

// ClaimRule admits the tokens of an issuer that have all of Claims.
type ClaimRule struct {
	Issuer string
	Claims map[string]string
}

// trustedIssuer is an issuer with its rules in one generation, in the order of the file.
type trustedIssuer struct {
	*issuer.Issuer
	rules []matcher
}

type matcher struct {
	claims map[string]string
	entry  Entry
}

// oidcState outlives reloads.
type oidcState struct {
	newest   newestTokens
	keyCache *keycache.Cache
	// verifying is a semaphore for the signature checks of LoginInTurn.
	verifying chan struct{}

	refused, renewed, expired, failedFetches atomic.Uint64
}

// OIDCStats counts what has happened since the start, except FailingIssuers, which is current.
type OIDCStats struct {
	Refused, Renewed, Expired, FailedFetches uint64
	FailingIssuers                           int
}

func (c *Controller) oidcStats() OIDCStats {
	o := &c.oidc
	stats := OIDCStats{o.refused.Load(), o.renewed.Load(), o.expired.Load(), o.failedFetches.Load(), 0}
	for _, i := range c.current.Load().issuers {
		if failing, _ := i.Status(); failing {
			stats.FailingIssuers++
		}
	}
	return stats
}

func (c *Controller) newIssuer(config issuer.Config) *issuer.Issuer {
	return issuer.New(config, c.oidc.keyCache, c.log)
}

// HasIssuers reports whether any JWT could be accepted.
func (c *Controller) HasIssuers() bool { return len(c.current.Load().issuers) > 0 }

// LoginJWT is Login for a token that must be a JWT.
func (c *Controller) LoginJWT(token []byte, from Origin) (*Session, error) {
	return c.loginJWT(token, from, func(verify func()) { verify() })
}

func (o *oidcState) verifyInTurn(verify func()) {
	o.verifying <- struct{}{}
	defer func() { <-o.verifying }()
	verify()
}

// loginJWT passes the expensive part of a login to run.
func (c *Controller) loginJWT(token []byte, from Origin, run func(verify func())) (*Session, error) {
	rules, text := c.current.Load(), string(token)
	name, isJWT := issuer.Claimed(text)
	if !isJWT || len(rules.issuers) == 0 {
		c.logUnknownToken(from)
		return nil, ErrUnknownToken
	}
	var (
		proved   Credential
		verified *issuer.Token
		err      error
	)
	run(func() { proved, verified, err = rules.verify(name, text, c.wallClock()) })
	if err != nil {
		c.oidc.refused.Add(1)
		c.logRefusedLogin(from, proved, err)
		return nil, err
	}
	s := c.bind(rules, proved, from)
	b := s.bound.Load()
	b.newest = c.oidc.newest.of(b.key)
	b.newest.offer(text, verified)
	return s, nil
}

// verify returns the credential of a JWT that names the given issuer. After an error it has what may be logged.
func (rules *snapshot) verify(name, token string, now time.Time) (Credential, *issuer.Token, error) {
	proved := Credential{Entry: Entry{Kind: KindOIDC}}
	trusted := rules.issuers[name]
	if trusted == nil {
		return proved, nil, fmt.Errorf("the token's issuer %.100q is not in the broker's auth_file", name)
	}
	t, err := trusted.Verify(token, now)
	if err != nil {
		return proved, nil, err
	}
	proved.Subject, proved.Expires = t.Subject, now.Add(min(t.Expires.Sub(now), maxLifetime))
	for _, rule := range trusted.rules {
		if t.Claims.Match(rule.claims) {
			proved.Entry = rule.entry
			return proved, t, nil
		}
	}
	return proved, nil, trusted.explainMismatch(t.Claims)
}

// explainMismatch returns the error for a valid token that no rule admits.
func (i *trustedIssuer) explainMismatch(claims issuer.Claims) error {
	const mismatch = "the token's claims match no user in the broker's auth_file"
	// Microsoft Entra ID replaces a long list of groups with a reference (OpenID Connect Core, section 5.6.2).
	elsewhere, _ := claims["_claim_names"].(map[string]any)
	for _, rule := range i.rules {
		for name := range rule.claims {
			if elsewhere[name] != nil {
				return fmt.Errorf("%s: the issuer has left out the claim %q, and the broker does not fetch claims",
					mismatch, name)
			}
		}
	}
	return errors.New(mismatch)
}

// AwaitLogin is LoginInTurn for callers that may wait longer. After a key rotation it waits briefly for the new keys.
func (c *Controller) AwaitLogin(ctx context.Context, token []byte, from Origin) (*Session, error) {
	name, _ := issuer.Claimed(string(token))
	trusted := c.current.Load().issuers[name]
	if trusted == nil {
		return c.LoginInTurn(token, from)
	}
	ctx, cancel := context.WithTimeout(ctx, keysWait)
	defer cancel()
	for {
		failing, fetched := trusted.Status()
		s, err := c.LoginInTurn(token, from)
		if failing || !errors.Is(err, ErrKeysPending) {
			return s, err
		}
		select {
		case <-fetched:
		case <-ctx.Done():
			return nil, err
		}
	}
}

// refreshKeys runs the issuers of the current rules until ctx ends.
func (c *Controller) refreshKeys(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	stops := map[*issuer.Issuer]context.CancelFunc{}
	for ctx.Err() == nil {
		rules := c.current.Load()
		for i, stop := range stops {
			if current := rules.issuers[i.Name]; current == nil || current.Issuer != i {
				stop()
				delete(stops, i)
			}
		}
		for _, i := range rules.issuers {
			if stops[i.Issuer] == nil {
				var own context.Context
				own, stops[i.Issuer] = context.WithCancel(ctx)
				running.Go(func() { i.Run(own, c.fetchReporter(i.Name)) })
			}
		}
		select {
		case <-rules.replaced:
		case <-ctx.Done():
		}
	}
}

// fetchReporter logs the first fetch of an issuer's keys, the start and end of an outage, and reminders in between.
func (c *Controller) fetchReporter(name string) func(error) {
	working, remindAt := false, time.Duration(0)
	return func(err error) {
		if err == nil {
			if !working {
				c.log.Info("issuer's keys loaded", logevent.AccessKeysLoaded.Attr(), "issuer", name)
			}
			working, remindAt = true, 0
			return
		}
		c.oidc.failedFetches.Add(1)
		if working = false; c.now() >= remindAt {
			remindAt = c.now() + remindInterval
			c.log.Error("cannot fetch an issuer's keys; keeping any previous keys",
				logevent.AccessKeysFailed.Attr(), "issuer", name, "error", err)
		}
	}
}

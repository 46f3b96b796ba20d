package link

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"sync"
	"time"
)

const (
	// minRenewalPause is the shortest time between two attempts to renew a token.
	minRenewalPause = 250 * time.Millisecond
	// After a source has failed, the pause before its next call doubles up to maxSourcePause.
	maxSourcePause = 4 * time.Second
	sourceTimeout  = 30 * time.Second
)

// TokenCache caches the tokens from an application's token source, and shares them among all connections of a client.
type TokenCache struct {
	source     func(context.Context) (string, error)
	sourceLock chan struct{} // a lock of capacity 1, held during a call of source
	file       string        // the file that source reads, or ""

	mu                     sync.Mutex
	latestToken            string
	expiresAt              time.Time     // when latestToken expires; known only once a node has accepted it
	cachedUntil            time.Time     // the result of the last call of source is reused until then
	err                    error         // the error of the last call of source
	retryPause             time.Duration // grows with each failed call or refused token
	rejected               bool          // a node refused the token from the last call of source
	lastAcceptedToken      string        // the newest token that was accepted, or ""
	lastLoggedRefusedToken string        // the last token for which fallbackToken has logged a refusal
}

// NewTokenCache returns a TokenCache that gets its tokens by calling source.
func NewTokenCache(source func(context.Context) (string, error)) *TokenCache {
	return &TokenCache{source: source, sourceLock: make(chan struct{}, 1)}
}

// NewFileTokenCache returns a TokenCache whose tokens are read from a file. A truncated token still looks like a token,
// so only the broker can detect that the file was half written. If the broker refuses a new token, the previous one
// therefore stays in use.
func NewFileTokenCache(path string, read func() string) *TokenCache {
	t := NewTokenCache(func(context.Context) (string, error) { return read(), nil })
	t.file = path
	return t
}

// tokenForConnect returns the token for a new connection. While the latest token is known to be valid, it does not call
// the source.
func (t *TokenCache) tokenForConnect(ctx context.Context) (string, error) {
	t.mu.Lock()
	latest, expires := t.latestToken, t.expiresAt
	t.mu.Unlock()
	if time.Until(expires) > time.Second {
		return latest, nil
	}
	token, err := t.refresh(ctx)
	if err != nil && latest != "" && expires.IsZero() { // the source failed, but the token may still be valid
		return latest, nil
	}
	return token, err
}

// refresh calls the source, unless its last result is still cached.
func (t *TokenCache) refresh(ctx context.Context) (string, error) {
	select {
	case t.sourceLock <- struct{}{}:
		defer func() { <-t.sourceLock }()
	case <-ctx.Done():
		return "", ctx.Err()
	}
	t.mu.Lock()
	token, reuse, err := t.latestToken, t.cachedUntil, t.err
	t.mu.Unlock()
	if time.Now().Before(reuse) {
		return token, err
	}
	if token, err = t.callSource(ctx); ctx.Err() != nil {
		return "", ctx.Err() // this does not count as a failure of the source
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.err, t.rejected = err, false
	if err != nil {
		t.backOff()
	} else if token != t.latestToken {
		t.latestToken, t.expiresAt, t.cachedUntil = token, time.Time{}, time.Now().Add(minRenewalPause)
	}
	return token, err
}

func (t *TokenCache) callSource(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, sourceTimeout)
	defer cancel()
	switch token, err := t.source(ctx); {
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		// Not wrapped, so that it cannot be mistaken for the end of the caller's context.
		return "", errors.New("token source: " + err.Error())
	case err != nil:
		return "", fmt.Errorf("token source: %w", err)
	case token == "" || len(token) > math.MaxUint16:
		return "", fmt.Errorf("token source: the token has %d bytes: it must have 1 to %d", len(token), math.MaxUint16)
	default:
		return token, nil
	}
}

// backOff delays the next call of the source, and doubles the pause. The caller holds mu.
func (t *TokenCache) backOff() {
	t.cachedUntil = time.Now().Add(t.retryPause)
	t.retryPause = min(max(2*t.retryPause, minRenewalPause), maxSourcePause)
}

// onAccepted notes that a node has accepted a token. expires is zero for a static token.
func (t *TokenCache) onAccepted(token string, expires time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.lastAcceptedToken != t.latestToken {
		t.lastAcceptedToken = token
	}
	if token == t.latestToken && t.expiresAt.IsZero() {
		t.expiresAt, t.cachedUntil = expires, time.Now().Add(max(time.Until(expires)/2, 0))
		t.retryPause, t.rejected = 0, false
	}
}

// onRefused records that a node has refused a token. It reports whether a node has ever accepted any token.
func (t *TokenCache) onRefused(token string) (loggedIn bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if token == t.latestToken && !t.rejected {
		t.expiresAt, t.rejected = time.Time{}, true
		t.backOff()
	}
	if t.file != "" {
		t.cachedUntil = time.Time{} // the file may have been corrected, and is cheap to read
	}
	return t.lastAcceptedToken != ""
}

// fallbackToken returns the last accepted token, to be tried instead of a refused token from a file. It returns "" if
// there is no such token.
func (t *TokenCache) fallbackToken(refused string, log *slog.Logger) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.file == "" || refused == t.lastAcceptedToken {
		return ""
	}
	if refused != t.lastLoggedRefusedToken {
		t.lastLoggedRefusedToken = refused
		log.Warn("the broker refuses the new token; using the previous one until the file is corrected", "file", t.file)
	}
	return t.lastAcceptedToken
}

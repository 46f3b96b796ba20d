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

// Tokens shares the tokens of an application's source among all connections of a client.
type Tokens struct {
	source     func(context.Context) (string, error)
	sourceLock chan struct{} // full during a call of source
	file       string        // the file that source reads, or ""

	mu           sync.Mutex
	latest       string
	expires      time.Time     // of latest, once a node has accepted it
	cachedUntil  time.Time     // the result of the last call is reused until then
	err          error         // of the last call
	pause        time.Duration // grows with each failed call or refused token
	rejected     bool          // the result of the last call was refused
	lastAccepted string        // the newest token that was accepted, or ""
	lastLogged   string        // the last token for which fallback has logged a refusal
}

// NewTokens returns the Tokens of a source.
func NewTokens(source func(context.Context) (string, error)) *Tokens {
	return &Tokens{source: source, sourceLock: make(chan struct{}, 1)}
}

// NewFileTokens returns the Tokens of a file. Any part of a token looks like a token, so only the broker can tell that
// the file is half written. A new token that it refuses therefore leaves the previous one in use.
func NewFileTokens(path string, read func() string) *Tokens {
	t := NewTokens(func(context.Context) (string, error) { return read(), nil })
	t.file = path
	return t
}

// forConnect returns the token for a new connection. While the last one is valid, it does not wait for the source.
func (t *Tokens) forConnect(ctx context.Context) (string, error) {
	t.mu.Lock()
	latest, expires := t.latest, t.expires
	t.mu.Unlock()
	if time.Until(expires) > time.Second {
		return latest, nil
	}
	token, err := t.refresh(ctx)
	if err != nil && latest != "" && expires.IsZero() { // it is not known to expire
		return latest, nil
	}
	return token, err
}

// refresh calls the source, unless its last result is still cached.
func (t *Tokens) refresh(ctx context.Context) (string, error) {
	select {
	case t.sourceLock <- struct{}{}:
		defer func() { <-t.sourceLock }()
	case <-ctx.Done():
		return "", ctx.Err()
	}
	t.mu.Lock()
	token, reuse, err := t.latest, t.cachedUntil, t.err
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
	} else if token != t.latest {
		t.latest, t.expires, t.cachedUntil = token, time.Time{}, time.Now().Add(minRenewalPause)
	}
	return token, err
}

func (t *Tokens) callSource(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, sourceTimeout)
	defer cancel()
	switch token, err := t.source(ctx); {
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		return "", errors.New("token source: " + err.Error()) // it must not look like the end of the caller's context
	case err != nil:
		return "", fmt.Errorf("token source: %w", err)
	case token == "" || len(token) > math.MaxUint16:
		return "", fmt.Errorf("token source: the token has %d bytes: it must have 1 to %d", len(token), math.MaxUint16)
	default:
		return token, nil
	}
}

// backOff delays the next call of the source, and doubles the pause. The caller holds mu.
func (t *Tokens) backOff() {
	t.cachedUntil = time.Now().Add(t.pause)
	t.pause = min(max(2*t.pause, minRenewalPause), maxSourcePause)
}

// onAccepted notes that a node has accepted a token. expires is zero for a static token.
func (t *Tokens) onAccepted(token string, expires time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.lastAccepted != t.latest {
		t.lastAccepted = token
	}
	if token == t.latest && t.expires.IsZero() {
		t.expires, t.cachedUntil = expires, time.Now().Add(max(time.Until(expires)/2, 0))
		t.pause, t.rejected = 0, false
	}
}

// onRefused notes that a node has refused a token, and reports whether any was accepted before.
func (t *Tokens) onRefused(token string) (loggedIn bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if token == t.latest && !t.rejected {
		t.expires, t.rejected = time.Time{}, true
		t.backOff()
	}
	if t.file != "" {
		t.cachedUntil = time.Time{} // the file may have been corrected, and is cheap to read
	}
	return t.lastAccepted != ""
}

// fallback returns the token to try in place of a refused one, or "".
func (t *Tokens) fallback(refused string, log *slog.Logger) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.file == "" || refused == t.lastAccepted {
		return ""
	}
	if refused != t.lastLogged {
		t.lastLogged = refused
		log.Warn("the broker refuses the new token; using the previous one until the file is corrected", "file", t.file)
	}
	return t.lastAccepted
}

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
	source  func(context.Context) (string, error)
	calling chan struct{} // full during a call of source
	file    string        // the file that source reads, or ""

	mu       sync.Mutex
	latest   string
	expires  time.Time     // of latest, once a node has accepted it
	reuse    time.Time     // until when the result of the last call stands
	err      error         // of the last call
	pause    time.Duration // grows with each failed call or refused token
	rejected bool          // the result of the last call was refused
	proven   string        // the newest token that was accepted, or ""
	reported string        // the last token for which fallback has logged a refusal
}

// NewTokens returns the Tokens of a source.
func NewTokens(source func(context.Context) (string, error)) *Tokens {
	return &Tokens{source: source, calling: make(chan struct{}, 1)}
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
	token, err := t.next(ctx)
	if err != nil && latest != "" && expires.IsZero() { // it is not known to expire
		return latest, nil
	}
	return token, err
}

// next calls the source, unless its last result still stands.
func (t *Tokens) next(ctx context.Context) (string, error) {
	select {
	case t.calling <- struct{}{}:
		defer func() { <-t.calling }()
	case <-ctx.Done():
		return "", ctx.Err()
	}
	t.mu.Lock()
	token, reuse, err := t.latest, t.reuse, t.err
	t.mu.Unlock()
	if time.Now().Before(reuse) {
		return token, err
	}
	if token, err = t.call(ctx); ctx.Err() != nil {
		return "", ctx.Err() // the source is not to blame
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.err, t.rejected = err, false
	if err != nil {
		t.backOff()
	} else if token != t.latest {
		t.latest, t.expires, t.reuse = token, time.Time{}, time.Now().Add(minRenewalPause)
	}
	return token, err
}

func (t *Tokens) call(ctx context.Context) (string, error) {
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

// backOff requires mu.
func (t *Tokens) backOff() {
	t.reuse = time.Now().Add(t.pause)
	t.pause = min(max(2*t.pause, minRenewalPause), maxSourcePause)
}

// accepted notes that a node has accepted a token. expires is zero for a static token.
func (t *Tokens) accepted(token string, expires time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.proven != t.latest {
		t.proven = token
	}
	if token == t.latest && t.expires.IsZero() {
		t.expires, t.reuse = expires, time.Now().Add(max(time.Until(expires)/2, 0))
		t.pause, t.rejected = 0, false
	}
}

// refused notes that a node has refused a token, and reports whether any was accepted before.
func (t *Tokens) refused(token string) (loggedIn bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if token == t.latest && !t.rejected {
		t.expires, t.rejected = time.Time{}, true
		t.backOff()
	}
	if t.file != "" {
		t.reuse = time.Time{} // it may have been corrected just now, and reading it costs nobody else anything
	}
	return t.proven != ""
}

// fallback returns the token to try in place of a refused one, or "".
func (t *Tokens) fallback(refused string, log *slog.Logger) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.file == "" || refused == t.proven {
		return ""
	}
	if refused != t.reported {
		t.reported = refused
		log.Warn("the broker refuses the new token; using the previous one until the file is corrected", "file", t.file)
	}
	return t.proven
}

package access

import (
	"runtime"
	"sync"
	"time"
	"weak"

	"github.com/mortarmq/mortarmq/internal/access/issuer"
)

// newestToken is the latest JWT of one login. The HTTP API and the RocketMQ listener renew their connections with it.
type newestToken struct {
	mu sync.Mutex
	// latest is preferred, because an older token's key may have been withdrawn. But several clients can share a
	// subject, and the one with the longest token must still be served when the latest has expired.
	latest, longest heldToken
}

type heldToken struct {
	text            string
	issued, expires time.Time
}

func (n *newestToken) get(now time.Time) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	if now.Before(n.latest.expires) {
		return n.latest.text
	}
	return n.longest.text
}

func (n *newestToken) offer(text string, t *issuer.Token) {
	n.mu.Lock()
	defer n.mu.Unlock()
	offered := heldToken{text, t.Issued, t.Expires}
	if t.Expires.After(n.latest.expires) || t.Issued.After(n.latest.issued) {
		n.latest = offered
	}
	if t.Expires.After(n.longest.expires) {
		n.longest = offered
	}
}

// newestTokens keeps each login's token only while a session or a token source refers to it.
type newestTokens struct {
	mu    sync.Mutex
	byKey map[string]weak.Pointer[newestToken]
}

func (all *newestTokens) of(key string) *newestToken {
	all.mu.Lock()
	defer all.mu.Unlock()
	if n := all.byKey[key].Value(); n != nil {
		return n
	}
	if all.byKey == nil {
		all.byKey = map[string]weak.Pointer[newestToken]{}
	}
	n := new(newestToken)
	all.byKey[key] = weak.Make(n)
	runtime.AddCleanup(n, all.forget, key)
	return n
}

func (all *newestTokens) forget(key string) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.byKey[key].Value() == nil {
		delete(all.byKey, key)
	}
}

package access

import (
	"context"
	"runtime"
	"sync"
	"time"
	"weak"

	"github.com/mortarmq/mortarmq/internal/access/issuer"
)

// newestToken is the latest JWT of one login. The HTTP API and the RocketMQ listener renew their connections with it.
type newestToken struct {
	mu              sync.Mutex
	text            string
	issued, expires time.Time
}

func (n *newestToken) get(context.Context) (string, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.text, nil
}

func (n *newestToken) offer(text string, t *issuer.Token) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if t.Expires.After(n.expires) || t.Issued.After(n.issued) {
		n.text, n.issued, n.expires = text, t.Issued, t.Expires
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

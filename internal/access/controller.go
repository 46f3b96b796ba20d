package access

import (
	"cmp"
	"crypto/sha256"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
)

// The names of the users that are not in the auth file. Both have full rights.
const (
	AnonymousUser = "(anonymous)"          // any client, if no tokens are configured
	StaticUser    = "(auth_token_digests)" // the tokens of Options.TokenDigests
)

// Options configures a Controller. Without TokenDigests and Rules, any token has full rights.
type Options struct {
	// TokenDigests have full rights, whatever the rules say.
	TokenDigests []Digest
	// Rules are the first rules; nil if there is no auth file.
	Rules *Rules
	// Logger gets the audit log. It defaults to slog.Default().
	Logger *slog.Logger
}

// Origin says where a connection comes from, for the audit log.
type Origin struct {
	Addr      string // the client's host:port
	Transport string // "tcp", "kafka", ...
}

// Controller holds the current rules. It is safe for concurrent use.
type Controller struct {
	log   *slog.Logger
	now   func() time.Duration // monotonic
	audit auditLog

	static    map[Digest]bool
	unlisted  *principal // StaticUser, or AnonymousUser
	required  bool
	strangers limiter // failed authentications

	temporary temporaryGroups

	updating sync.Mutex
	current  atomic.Pointer[snapshot]

	denied, throttled atomic.Uint64
	fileBroken        atomic.Bool
}

// snapshot is one generation of the rules.
type snapshot struct {
	generation uint64
	byDigest   map[Digest]*principal
	byName     map[string]*principal
	replaced   chan struct{}
}

// principal is a user's grants in one generation, with the state that outlives reloads.
type principal struct {
	*User
	*account
}

// account is shared by all of a user's connections.
type account struct {
	published, consumed          bucket
	refusals, throttles, changes limiter
}

// New returns a Controller.
func New(o Options) *Controller {
	start := time.Now()
	c := &Controller{
		log:      cmp.Or(o.Logger, slog.Default()),
		now:      func() time.Duration { return time.Since(start) },
		static:   map[Digest]bool{},
		required: len(o.TokenDigests) > 0 || o.Rules != nil,
	}
	for _, d := range o.TokenDigests {
		c.static[d] = true
	}
	c.unlisted = &principal{&User{Name: AnonymousUser, Publish: everything, Consume: everything, Admin: everything, Groups: everything}, new(account)}
	if c.required {
		c.unlisted.Name = StaticUser
	}
	c.current.Store(&snapshot{replaced: make(chan struct{})})
	if o.Rules != nil {
		c.Update(o.Rules)
	}
	return c
}

// Required reports whether clients need a token.
func (c *Controller) Required() bool { return c.required }

// Update replaces the rules. Sessions follow them from their next check on.
func (c *Controller) Update(rules *Rules) {
	c.updating.Lock()
	defer c.updating.Unlock()
	old := c.current.Load()
	next := &snapshot{generation: old.generation + 1, byDigest: map[Digest]*principal{}, byName: map[string]*principal{}, replaced: make(chan struct{})}
	for _, u := range rules.Users {
		p := &principal{u, new(account)}
		if was := old.byName[u.Name]; was != nil {
			p.account = was.account
			p.published.rescale(c.now(), was.PublishRate, u.PublishRate)
			p.consumed.rescale(c.now(), was.ConsumeRate, u.ConsumeRate)
		}
		next.byName[u.Name] = p
		for _, d := range u.TokenDigests {
			next.byDigest[d] = p
			if c.static[d] {
				c.log.Warn("a user's token is also in auth_token_digests, so it keeps full rights; remove it there and restart",
					logevent.AccessTokenShadowed.Attr(), "user", u.Name)
			}
		}
	}
	c.current.Store(next)
	close(old.replaced)
}

// Generation rises with each Update. Read it before a check whose result is to be cached.
func (c *Controller) Generation() uint64 { return c.current.Load().generation }

// Reloaded returns a channel that the next Update closes. Get it before the checks that are to be repeated then.
func (c *Controller) Reloaded() <-chan struct{} { return c.current.Load().replaced }

// Authenticate returns the session of a token, or logs that the token is unknown. The time that the lookup takes depends on the token's
// digest, which tells nothing about any valid token.
func (c *Controller) Authenticate(token []byte, from Origin) (*Session, bool) {
	return c.session(sha256.Sum256(token), from)
}

func (c *Controller) session(digest Digest, from Origin) (*Session, bool) {
	s := &Session{c: c, from: from, digest: digest}
	if !c.required || c.static[s.digest] {
		s.name, s.fixed = c.unlisted.Name, true
		return s, true
	}
	rules := c.current.Load()
	p := rules.byDigest[s.digest]
	if p == nil {
		c.logUnknownToken(from)
		return nil, false
	}
	s.name = p.Name
	s.bound.Store(&binding{rules, p})
	return s, true
}

// Stats describes a Controller for monitoring.
type Stats struct {
	Denied     uint64 // requests refused for lack of a grant
	Throttled  uint64 // publishes refused by a quota
	FileBroken bool   // the auth file cannot be loaded, so older rules apply
}

// Stats returns the current figures.
func (c *Controller) Stats() Stats {
	return Stats{Denied: c.denied.Load(), Throttled: c.throttled.Load(), FileBroken: c.fileBroken.Load()}
}

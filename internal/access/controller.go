package access

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/internal/access/issuer"
	"github.com/mortarmq/mortarmq/internal/access/keycache"
	"github.com/mortarmq/mortarmq/internal/handshake"
	"github.com/mortarmq/mortarmq/internal/logevent"
)

// The names of the users that are not in the auth file. Both have full rights.
const (
	AnonymousUser = "(anonymous)"          // any client, if no tokens are configured
	StaticUser    = "(auth_token_digests)" // the tokens of Options.TokenDigests
)

// Errors of Login that listeners tell apart. Any error of a login may be shown to the client.
var (
	ErrUnknownToken = errors.New("the token is not valid")
	ErrExpired      = issuer.ErrExpired
	// ErrKeysPending is the only one after which the same token may succeed.
	ErrKeysPending = issuer.ErrKeysPending
)

var emptyToken = sha256.Sum256(nil)

// Options configures a Controller. Without TokenDigests and Rules, any token has full rights.
type Options struct {
	// TokenDigests have full rights, whatever the rules say.
	TokenDigests []Digest
	// LinkDigests are the tokens of other replica groups; see Session.IsLink.
	LinkDigests []Digest
	// Rules are the first rules; nil if there is no auth file.
	Rules *Rules
	// Logger gets the audit log. It defaults to slog.Default().
	Logger *slog.Logger
	// Now is the clock by which tokens expire. It defaults to time.Now.
	Now func() time.Time
	// KeyCache stores the keys of issuers. Without it they are only in memory.
	KeyCache *keycache.Cache
}

// Origin says where a connection comes from, for the audit log.
type Origin struct {
	Addr      string // the client's host:port
	Transport string // "tcp", "kafka", ...
}

// Controller holds the current rules. It is safe for concurrent use.
type Controller struct {
	log       *slog.Logger
	now       func() time.Duration // monotonic
	wallClock func() time.Time
	audit     auditLog
	oidc      oidcState

	static    map[Digest]bool
	unlisted  *principal // StaticUser, or AnonymousUser
	required  bool
	authFails limiter // failed authentications

	temporary temporaryGroups
	link      *linkTokens

	updating sync.Mutex
	current  atomic.Pointer[snapshot]

	denied, throttled atomic.Uint64
	fileBroken        atomic.Bool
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
	// These count the times that a quota has held the user back.
	publishWaits, consumeWaits atomic.Uint64
	// lastLogin saves computing the key for each HTTP request.
	lastLogin atomic.Pointer[keyedLogin]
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
	c.wallClock, c.link = o.Now, newLinkTokens(o.LinkDigests)
	if o.Now == nil {
		c.wallClock = time.Now
	}
	c.oidc.keyCache = o.KeyCache
	c.oidc.verifying = make(chan struct{}, handshake.Shared.Stats().Places)
	for _, d := range o.TokenDigests {
		c.static[d] = true
	}
	c.unlisted = &principal{&User{Name: AnonymousUser, Publish: everything, Consume: everything, Admin: everything, Groups: everything}, new(account)}
	if c.required {
		c.unlisted.Name = StaticUser
	}
	empty := &snapshot{replaced: make(chan struct{})}
	empty.digest = c.canonicalDigest(empty)
	c.current.Store(empty)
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
	next := old.successor(rules, c.newIssuer)
	for _, u := range rules.Users {
		p := &principal{u, new(account)}
		if was := old.byName[u.Name]; was != nil {
			p.account = was.account
			p.published.rescale(c.now(), was.PublishRate, u.PublishRate)
			p.consumed.rescale(c.now(), was.ConsumeRate, u.ConsumeRate)
		}
		next.add(p)
		for _, d := range u.TokenDigests {
			if c.static[d] {
				c.log.Warn("a user's token is also in auth_token_digests, so it keeps full rights; remove it there and restart",
					logevent.AccessTokenShadowed.Attr(), "user", u.Name)
			}
		}
	}
	next.digest = c.canonicalDigest(next)
	c.current.Store(next)
	close(old.replaced)
}

// Generation rises with each Update. Read it before a check whose result is to be cached.
func (c *Controller) Generation() uint64 { return c.current.Load().generation }

// Reloaded returns a channel that the next Update closes. Get it before the checks that are to be repeated then.
func (c *Controller) Reloaded() <-chan struct{} { return c.current.Load().replaced }

// Login returns the session of a static token or a JWT, or logs why there is none. It does not block. The time that a
// lookup takes depends on the token's digest, which tells nothing about any valid token.
func (c *Controller) Login(token []byte, from Origin) (*Session, error) {
	if s := c.tokenSession(sha256.Sum256(token), from); s != nil {
		return s, nil
	}
	return c.LoginJWT(token, from)
}

// LoginInTurn is Login for callers that have a goroutine for each client. Only a few of them check a JWT's signature at
// once, and the others wait. Event loops use Login instead: they are few, and must not wait.
func (c *Controller) LoginInTurn(token []byte, from Origin) (*Session, error) {
	if s := c.tokenSession(sha256.Sum256(token), from); s != nil {
		return s, nil
	}
	return c.loginJWT(token, from, c.oidc.verifyInTurn)
}

// Authenticate is Login for callers that need no reason.
func (c *Controller) Authenticate(token []byte, from Origin) (*Session, bool) {
	s, err := c.Login(token, from)
	return s, err == nil
}

func (c *Controller) hasFullRights(token Digest) bool { return !c.required || c.static[token] }

// tokenSession returns the session of a static token, or nil.
func (c *Controller) tokenSession(digest Digest, from Origin) *Session {
	proved := Credential{Entry: Entry{KindToken, digest}}
	if c.link.has(digest) && !c.IsClientToken(digest) {
		return c.newSession(nil, c.link.principal, proved, from)
	}
	if c.hasFullRights(digest) {
		return c.newSession(nil, c.unlisted, proved, from)
	}
	return c.bind(c.current.Load(), proved, from)
}

// bind returns a session of the user who has a credential's entry, or nil.
func (c *Controller) bind(rules *snapshot, proved Credential, from Origin) *Session {
	if p := rules.byEntry[proved.Entry]; p != nil {
		return c.newSession(rules, p, proved, from)
	}
	return nil
}

func (c *Controller) newSession(rules *snapshot, p *principal, proved Credential, from Origin) *Session {
	s := &Session{c: c, from: from, name: p.Name, fixed: p == c.unlisted, link: p == c.link.principal}
	s.bound.Store(&binding{rules: rules, principal: p, credential: proved, key: p.loginKey(proved)})
	return s
}

// Stats describes a Controller for monitoring.
type Stats struct {
	Denied     uint64 // requests refused for lack of a grant
	Throttled  uint64 // publishes refused by a quota
	FileBroken bool   // the auth file cannot be loaded, so older rules apply
	OIDC       OIDCStats
}

// Stats returns the current figures.
func (c *Controller) Stats() Stats {
	return Stats{
		Denied: c.denied.Load(), Throttled: c.throttled.Load(), FileBroken: c.fileBroken.Load(), OIDC: c.oidcStats(),
	}
}

package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/protocol"
)

// ReadPreference says which nodes of a cluster a Client reads message data from. Every node serves only committed messages, but one that does
// not lead may lack the newest. The preference has no effect on a standalone broker.
type ReadPreference uint8

const (
	// ReadAuto, the default, has Readers and searches use the leader. If none can be reached for some seconds, they use any healthy node and
	// log a warning. A Consumer reads its backlog from a follower when the leader is busy.
	ReadAuto ReadPreference = iota
	// ReadLeader uses only the leader, and waits for one.
	ReadLeader
	// ReadFollower is ReadAuto, except that Readers and searches use a follower whenever one is healthy. A follower learns of a commit up to
	// one heartbeat, 100 ms by default, after the leader.
	ReadFollower
)

// WithReadPreference sets which nodes message data is read from. The default is ReadAuto.
func WithReadPreference(p ReadPreference) Option { return func(c *config) { c.reads = p } }

const (
	// leaderGrace is how long a read looks for the leader before it settles for a node that expects one. It outlasts an election and link.HintGrace.
	leaderGrace = link.HintGrace + time.Second
	// followerTimeout bounds the attempt to connect to a follower, which is never the only way. followerRest is the pause after a failure.
	followerTimeout = 2 * time.Second
	followerRest    = 10 * time.Second
	// unreachableLeaderEvery is how often a read looks again for a leader that is up but could not be reached.
	unreachableLeaderEvery = 15 * time.Second
)

// readLink is a connection to a node that serves reads of a topic.
type readLink struct {
	*link.Conn
	topic   Topic
	binding topicBinding
	role    protocol.NodeRole
	addrs   []string // as in protocol.LocateResult
}

// holds reports whether the node means the same topic as a session. It may be ahead of the session, or behind.
func (l *readLink) holds(t *Topic, b *topicBinding) bool {
	return l.topic.ID == t.ID && (l.topic.Partitions == t.Partitions || growsTopics(l.Conn)) &&
		(!b.known || l.binding == *b)
}

// locate looks a topic up on a connection on which nothing else is going on. A broker without follower reads responds only if it leads.
func (c *Client) locate(l *link.Conn, name string) (*readLink, error) {
	defer func(was time.Duration) { l.Silence = was }(l.Silence)
	l.Silence = min(l.Silence, c.cfg.DialTimeout)
	defer c.link.Watch(l)()
	ask := func(flags uint16, into interface{ Decode([]byte) error }) error {
		result, err := l.RoundTrip(protocol.OpDeclare, (&protocol.Declare{Topic: []byte(name), Flags: flags}).AppendFrame(nil))
		if err == nil {
			err = into.Decode(result)
		}
		if err != nil {
			return fmt.Errorf("look up %q: %w", name, err)
		}
		return nil
	}
	if l.Broker.Features.Has(protocol.FeatureFollowerReads) {
		var r protocol.LocateResult
		err := ask(protocol.DeclareFlagLocate, &r)
		return &readLink{l, Topic{ID: uint16(r.TopicID), Name: name, Partitions: r.Partitions}, topicBinding{true, r.Incarnation}, r.Role, r.Addrs}, err
	}
	var t protocol.DeclareResult
	var inc protocol.IncarnationResult
	reusesIDs := feature.Level(l.Broker.FeatureLevel) >= feature.IDReuse.Level
	err := ask(protocol.DeclareFlagLookup, &t)
	if err == nil && reusesIDs {
		err = ask(protocol.DeclareFlagIncarnation, &inc)
	}
	return &readLink{Conn: l, topic: Topic{ID: t.TopicID, Name: name, Partitions: t.Partitions}, binding: topicBinding{reusesIDs, inc.Incarnation}}, err
}

// readRoute decides which node serves the reads of one session or call. It belongs to one goroutine at a time.
type readRoute struct {
	client *Client
	topic  string
	pref   ReadPreference
	// isolatedOnly: a node that has or expects a leader is never good enough.
	isolatedOnly bool

	// passed are the nodes that were turned down in search of the leader, the first of them at since.
	passed []string
	since  time.Time
	warned bool
	// followersFailed is when diverting to a follower last failed.
	followersFailed time.Time
}

func (c *Client) newReadRoute(topic string) *readRoute {
	return &readRoute{client: c, topic: topic, pref: c.options.reads}
}

// admit looks the topic up at l's node and accepts the node or returns why the search must go on. A node that does not lead is turned down at
// least once, so that every other node is tried first.
func (r *readRoute) admit(l *link.Conn) (*readLink, error) {
	at, err := r.client.locate(l, r.topic)
	if err != nil {
		return nil, err
	}
	if at.role != protocol.NodeLeading && !r.settlesFor(at) {
		if len(r.passed) == 0 {
			r.since = time.Now()
		}
		if !slices.Contains(r.passed, l.Addr) {
			r.passed = append(r.passed, l.Addr)
		}
		// The refusal names the leader. If there is none, the node was elected just now.
		return nil, cmp.Or(l.CheckLeader(), error(protocol.CodeStaleLeaderEpoch))
	}
	if at.role == protocol.NodeLeading {
		r.reset()
	} else if !r.warned && !r.isolatedOnly {
		r.warned = true
		r.client.cfg.Logger.Warn("no leader is reachable; reading from a node that may lack the newest messages", "topic", r.topic, "node", l.Addr)
	}
	return at, nil
}

func (r *readRoute) settlesFor(at *readLink) bool {
	switch {
	case r.pref == ReadLeader || !slices.Contains(r.passed, at.Addr):
		return false
	case at.role == protocol.NodeIsolated:
		return true
	default:
		return !r.isolatedOnly && (r.pref == ReadFollower || time.Since(r.since) >= leaderGrace)
	}
}

// reset follows contact with a leader.
func (r *readRoute) reset() { r.passed, r.warned = nil, false }

// divert calls use with at or, if that is the leader and the preference says so, with a follower. When the follower fails it returns link.ErrReconnect,
// and the next attempt stays with the leader.
func (r *readRoute) divert(ctx context.Context, at *readLink, use func(*readLink) error) error {
	if r.pref != ReadFollower || at.role != protocol.NodeLeading || len(at.addrs) < 2 || time.Since(r.followersFailed) < followerRest {
		return use(at)
	}
	follower, err := r.client.openFollower(ctx, at)
	if err == nil {
		at.Close()
		defer follower.Close()
		defer context.AfterFunc(ctx, follower.Close)()
		err = use(follower)
	}
	if err == nil || ctx.Err() != nil {
		return err
	}
	r.followersFailed = time.Now()
	r.client.cfg.Logger.Warn("reading from a follower failed; using the leader", "topic", r.topic, "error", err)
	return link.ErrReconnect
}

// openFollower connects to a healthy follower of the leader, chosen at random.
func (c *Client) openFollower(ctx context.Context, leader *readLink) (*readLink, error) {
	var problems []error
	for _, addr := range followerAddrs(c.link.Nodes.Given(), leader.Addr, leader.RemoteAddr(), leader.addrs) {
		at, err := c.openReadLink(ctx, addr, leader.topic.Name)
		if err == nil {
			if at.role == protocol.NodeFollowing && at.Broker.ClusterID == leader.Broker.ClusterID && at.holds(&leader.topic, &leader.binding) {
				return at, nil
			}
			at.Close()
			err = fmt.Errorf("%s is not a current follower", addr)
		}
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		problems = append(problems, err)
	}
	return nil, &link.Unreachable{Problems: problems}
}

// openReadLink connects to one node, in whatever role, and looks the topic up there.
func (c *Client) openReadLink(ctx context.Context, addr, topic string) (*readLink, error) {
	ctx, cancel := context.WithTimeout(ctx, min(c.cfg.DialTimeout, followerTimeout))
	defer cancel()
	l, err := c.link.Open(ctx, addr, c.cfg.DialTimeout)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, l.Close)
	at, err := c.locate(l, topic)
	if !stop() || err != nil {
		l.Close()
		return nil, cmp.Or(err, ctx.Err())
	}
	return at, nil
}

// followerAddrs returns where to look for a follower: at the other addresses given to Dial, then at the advertised ones. Behind forwarded ports
// or NAT those may reach an unrelated broker, so they count only if the leader was reached at its own. dialed and remote are the leader's address
// before and after name resolution.
func followerAddrs(given []string, dialed, remote string, advertised []string) []string {
	shuffled := func(list []string, known []string) []string {
		list = slices.DeleteFunc(slices.Clone(list), func(a string) bool { return a == "" || a == dialed || slices.Contains(known, a) })
		rand.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
		return list
	}
	list := shuffled(given, nil)
	if len(given) < link.ClusterSize && len(advertised) > 0 && (advertised[0] == dialed || advertised[0] == remote) {
		list = append(list, shuffled(advertised[1:], given)...)
	}
	if len(list) == 0 {
		return []string{dialed, dialed} // it may be a load balancer
	}
	return list
}

// untilLeader is link.Link.UntilLeader for a session that has settled for a node that does not lead.
func (c *Client) untilLeader(ctx context.Context, at *readLink) (context.Context, context.CancelCauseFunc) {
	if at.role == protocol.NodeFollowing {
		return c.link.UntilLeader(ctx, at.Conn, unreachableLeaderEvery)
	}
	return c.link.UntilLeader(ctx, at.Conn, link.ScoutEvery)
}

// readFrom calls use with a connection to a node that serves reads of a topic. After a broken connection or a refusal that another attempt can
// overcome, it calls use again, possibly for another node, until ctx ends or link.CallTimeout has passed since the
// first failure.
func (c *Client) readFrom(ctx context.Context, topic string, use func(*readLink) error) error {
	route := c.newReadRoute(topic)
	return route.call(ctx, func(ctx context.Context, at *readLink) error { return route.divert(ctx, at, use) })
}

// lookup is Client.Lookup at the node that the route accepts.
func (r *readRoute) lookup(ctx context.Context) (t Topic, err error) {
	err = r.call(ctx, func(_ context.Context, at *readLink) error {
		t = at.topic
		return nil
	})
	return t, err
}

func (r *readRoute) call(caller context.Context, use func(context.Context, *readLink) error) error {
	if err := protocol.ValidateLookup([]byte(r.topic)); err != nil {
		return fmt.Errorf("look up: %w", err)
	}
	c := r.client
	if c.ctx.Err() != nil {
		return ErrClosed
	}
	ctx, cancel := context.WithCancel(caller)
	defer cancel()
	defer context.AfterFunc(c.ctx, cancel)()
	s := &readCall{route: r, use: use}
	c.link.Run(ctx, s)
	switch {
	case s.done:
		return nil
	case c.ctx.Err() != nil:
		return ErrClosed
	case link.ContextErr(caller) != nil:
		return link.WithLastError(link.ContextErr(caller), s.trouble)
	default:
		return s.err
	}
}

// readCall is the session of readRoute.call.
type readCall struct {
	route        *readRoute
	use          func(context.Context, *readLink) error
	done         bool
	giveUpAt     time.Time
	trouble, err error
}

var errReadDone = errors.New("client: the read is done")

func (s *readCall) Serve(ctx context.Context, l *link.Conn) (progress bool, err error) {
	at, err := s.route.admit(l)
	if err == nil {
		err = s.use(ctx, at)
	}
	s.done = err == nil
	return false, cmp.Or(err, errReadDone)
}

func (s *readCall) Down(err error) error {
	code, refused := protocol.CodeOf(err)
	if s.done || errors.Is(err, ErrBrokerTooOld) || refused && !link.IsFatal(err) && !link.IsRedirect(err) && !code.Retriable() {
		return err
	}
	s.trouble = link.MostInformative(s.trouble, err)
	if s.giveUpAt.IsZero() {
		s.giveUpAt = time.Now().Add(link.CallTimeout)
	} else if time.Now().After(s.giveUpAt) {
		return s.trouble
	}
	return nil
}

func (s *readCall) Ended(err error) { s.err = err }
func (s *readCall) LogAttrs() []any { return []any{"topic", s.route.topic} }
func (s *readCall) Urgent() bool    { return true }

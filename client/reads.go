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
	"github.com/mortarmq/mortarmq/internal/netdial"
	"github.com/mortarmq/mortarmq/protocol"
)

// ReadPreference says which nodes of a cluster a Client reads message data from. Every node serves only committed
// messages, but one that does not lead may lack the newest. The preference has no effect on a standalone broker.
type ReadPreference uint8

const (
	// ReadAuto, the default, has Readers and searches use the leader. If none can be reached for some seconds, they use
	// any healthy node and log a warning. A Consumer reads its backlog from a follower when the leader is busy.
	ReadAuto ReadPreference = iota
	// ReadLeader uses only the leader, and waits for one.
	ReadLeader
	// ReadFollower is ReadAuto, except that Readers and searches use a follower whenever one is healthy. A follower
	// learns of a commit up to one heartbeat, 100 ms by default, after the leader.
	ReadFollower
)

// WithReadPreference sets which nodes message data is read from. The default is ReadAuto.
func WithReadPreference(p ReadPreference) Option { return func(c *config) { c.readPreference = p } }

const (
	// leaderSearchTimeout is how long a read searches for the leader before it settles for another node. An isolated
	// node, which has no contact with a leader, is accepted sooner. The timeout is longer than an election and than
	// link.LeaderHintGrace.
	leaderSearchTimeout = link.LeaderHintGrace + time.Second
	// followerTimeout bounds the attempt to connect to a follower. It is short because the leader can serve instead.
	// followerRetryDelay is the pause after a failure.
	followerTimeout    = 2 * time.Second
	followerRetryDelay = 10 * time.Second
	// unreachableLeaderRetryInterval is the time between attempts to connect to a leader that the client could not
	// reach, although a follower is in contact with it.
	unreachableLeaderRetryInterval = 15 * time.Second
)

// readConn is a connection to a node that serves reads of a topic.
type readConn struct {
	*link.Conn
	topic   Topic
	binding topicBinding
	role    protocol.NodeRole
	addrs   []string // the cluster's advertised addresses, from protocol.LocateResult
}

// hasSameTopic reports whether the node's topic is the session's. Their partition counts may differ.
func (l *readConn) hasSameTopic(t *Topic, b *topicBinding) bool {
	return l.topic.ID == t.ID && (!b.hasIncarnation || l.binding == *b)
}

// locateTopic looks up a topic and the node's role. No other request may be in flight on l. A standalone broker has
// no LOCATE, and always leads.
func (c *Client) locateTopic(l *link.Conn, name string) (*readConn, error) {
	defer func(was time.Duration) { l.ReadTimeout = was }(l.ReadTimeout)
	l.ReadTimeout = min(l.ReadTimeout, c.cfg.DialTimeout)
	defer c.link.ScanWhileOverdue(l)()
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
	if l.BrokerInfo.Features.Has(protocol.FeatureFollowerReads) {
		var r protocol.LocateResult
		err := ask(protocol.DeclareFlagLocate, &r)
		return &readConn{l, Topic{ID: uint16(r.TopicID), Name: name, Partitions: r.Partitions}, topicBinding{true, r.Incarnation}, r.Role, r.Addrs}, err
	}
	var t protocol.DeclareResult
	var inc protocol.IncarnationResult
	err := ask(protocol.DeclareFlagLookup, &t)
	if err == nil {
		err = ask(protocol.DeclareFlagIncarnation, &inc)
	}
	return &readConn{Conn: l, topic: Topic{ID: t.TopicID, Name: name, Partitions: t.Partitions}, binding: topicBinding{true, inc.Incarnation}}, err
}

// readNodeSelector decides which node serves the reads of one session or call. It belongs to one goroutine at a time.
type readNodeSelector struct {
	client     *Client
	topic      string
	preference ReadPreference
	// nonLeaderMustBeIsolated accepts a node other than the leader only if that node has no contact with a leader.
	nonLeaderMustBeIsolated bool

	// rejectedNodes were skipped in the search for the leader, which began at searchStart.
	rejectedNodes    []string
	searchStart      time.Time
	warnedOfNoLeader bool
	// followerFailedAt is when reading from a follower last failed.
	followerFailedAt time.Time
}

func (c *Client) newReadNodeSelector(topic string) *readNodeSelector {
	return &readNodeSelector{client: c, topic: topic, preference: c.options.readPreference}
}

// tryNode looks the topic up at l's node, and returns a readConn if the node is acceptable. Otherwise it returns the
// error with which the search continues. A node that is not the leader is rejected at least once, so that every other
// node is tried first.
func (r *readNodeSelector) tryNode(l *link.Conn) (*readConn, error) {
	at, err := r.client.locateTopic(l, r.topic)
	if err != nil {
		return nil, err
	}
	if at.role != protocol.NodeLeading && !r.acceptsNonLeader(at) {
		if len(r.rejectedNodes) == 0 {
			r.searchStart = time.Now()
		}
		if !slices.Contains(r.rejectedNodes, l.Addr) {
			r.rejectedNodes = append(r.rejectedNodes, l.Addr)
		}
		// The refusal from CheckLeader names the leader. If there is no refusal, this node has just been elected.
		return nil, cmp.Or(l.CheckLeader(), error(protocol.CodeStaleLeaderEpoch))
	}
	if at.role == protocol.NodeLeading {
		r.reset()
	} else if !r.warnedOfNoLeader && !r.nonLeaderMustBeIsolated {
		r.warnedOfNoLeader = true
		r.client.cfg.Logger.Warn("no leader is reachable; reading from a node that may lack the newest messages", "topic", r.topic, "node", l.Addr)
	}
	return at, nil
}

func (r *readNodeSelector) acceptsNonLeader(at *readConn) bool {
	switch {
	case r.preference == ReadLeader || !slices.Contains(r.rejectedNodes, at.Addr):
		return false
	case at.role == protocol.NodeIsolated:
		return true
	default:
		return !r.nonLeaderMustBeIsolated &&
			(r.preference == ReadFollower || time.Since(r.searchStart) >= leaderSearchTimeout)
	}
}

// reset clears the search after a leader was reached.
func (r *readNodeSelector) reset() { r.rejectedNodes, r.warnedOfNoLeader = nil, false }

// usePreferredNode calls the function use, normally with the connection at. If that connection is to the leader and the
// preference is ReadFollower, it passes a connection to a follower instead. If the follower fails, it returns
// link.ErrReconnect, and the next attempt uses the leader.
func (r *readNodeSelector) usePreferredNode(ctx context.Context, at *readConn, use func(*readConn) error) error {
	if r.preference != ReadFollower || at.role != protocol.NodeLeading || len(at.addrs) < 2 ||
		time.Since(r.followerFailedAt) < followerRetryDelay {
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
	r.followerFailedAt = time.Now()
	r.client.cfg.Logger.Warn("reading from a follower failed; using the leader", "topic", r.topic, "error", err)
	return link.ErrReconnect
}

// openFollower connects to a healthy follower of the leader, chosen at random.
func (c *Client) openFollower(ctx context.Context, leader *readConn) (*readConn, error) {
	var problems []error
	for _, addr := range followerAddrs(c.link.Nodes.ConfiguredAddrs(), leader.Addr, leader.RemoteAddr(), leader.addrs) {
		at, err := c.openReadConn(ctx, addr, leader.topic.Name)
		if err == nil {
			if at.role == protocol.NodeFollowing && at.BrokerInfo.ClusterID == leader.BrokerInfo.ClusterID &&
				at.hasSameTopic(&leader.topic, &leader.binding) {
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
	return nil, &link.UnreachableError{Problems: problems}
}

// openReadConn connects to one node, in whatever role, and looks the topic up there.
func (c *Client) openReadConn(ctx context.Context, addr, topic string) (*readConn, error) {
	ctx, cancel := netdial.WithTimeout(ctx, min(c.cfg.DialTimeout, followerTimeout))
	defer cancel()
	l, err := c.link.Open(ctx, addr, c.cfg.DialTimeout)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, l.Close)
	at, err := c.locateTopic(l, topic)
	if !stop() || err != nil {
		l.Close()
		return nil, cmp.Or(err, ctx.Err())
	}
	return at, nil
}

// followerAddrs returns the addresses at which to look for a follower: first the other addresses given to Dial, then
// the advertised ones. Behind forwarded ports or NAT, an advertised address may reach an unrelated broker. So
// advertised addresses are used only if the leader was reached at its own advertised address. The arguments dialed and
// remote are the leader's address before and after name resolution.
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
		return []string{dialed, dialed} // behind a load balancer, the same address may reach a follower
	}
	return list
}

// reconnectWhenLeaderFound calls link.Link.ReconnectWhenLeaderFound for a session that reads from a node other than the
// leader. It searches less often if that node is a follower, whose leader is up but was not reachable.
func (c *Client) reconnectWhenLeaderFound(
	ctx context.Context, at *readConn,
) (context.Context, context.CancelCauseFunc) {
	if at.role == protocol.NodeFollowing {
		return c.link.ReconnectWhenLeaderFound(ctx, at.Conn, unreachableLeaderRetryInterval)
	}
	return c.link.ReconnectWhenLeaderFound(ctx, at.Conn, link.MinLeaderScanInterval)
}

// withReadConn passes the function use a connection to a node that serves reads of a topic. It tries again, possibly on
// another node, after a broken connection or a temporary refusal. It gives up when ctx ends, or link.CallTimeout after
// the first failure.
func (c *Client) withReadConn(ctx context.Context, topic string, use func(*readConn) error) error {
	route := c.newReadNodeSelector(topic)
	return route.callWithRetries(ctx, func(ctx context.Context, at *readConn) error {
		return route.usePreferredNode(ctx, at, use)
	})
}

// lookUpTopic is like Client.Lookup, but asks the node that r selects.
func (r *readNodeSelector) lookUpTopic(ctx context.Context) (t Topic, err error) {
	err = r.callWithRetries(ctx, func(_ context.Context, at *readConn) error {
		t = at.topic
		return nil
	})
	return t, err
}

// callWithRetries passes the function use a connection to an acceptable node, and retries as Client.withReadConn
// describes.
func (r *readNodeSelector) callWithRetries(caller context.Context, use func(context.Context, *readConn) error) error {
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
	s := &readCall{nodeSelector: r, useConn: use}
	c.link.RunSession(ctx, s)
	switch {
	case s.succeeded:
		return nil
	case c.ctx.Err() != nil:
		return ErrClosed
	case link.ContextErr(caller) != nil:
		return link.WithLastError(link.ContextErr(caller), s.lastErr)
	default:
		return s.err
	}
}

// readCall is the link.Session that runs one call of readNodeSelector.callWithRetries.
type readCall struct {
	nodeSelector *readNodeSelector
	useConn      func(context.Context, *readConn) error
	succeeded    bool
	giveUpAt     time.Time
	lastErr, err error
}

var errReadDone = errors.New("client: the read is done")

func (s *readCall) Serve(ctx context.Context, l *link.Conn) (progress bool, err error) {
	at, err := s.nodeSelector.tryNode(l)
	if err == nil {
		err = s.useConn(ctx, at)
	}
	s.succeeded = err == nil
	return false, cmp.Or(err, errReadDone)
}

func (s *readCall) OnDown(err error) error {
	code, refused := protocol.CodeOf(err)
	if s.succeeded || (refused && !link.IsFatal(err) && !link.IsRedirect(err) && !code.Retriable()) {
		return err
	}
	s.lastErr = link.MoreInformativeError(s.lastErr, err)
	if s.giveUpAt.IsZero() {
		s.giveUpAt = time.Now().Add(link.CallTimeout)
	} else if time.Now().After(s.giveUpAt) {
		return s.lastErr
	}
	return nil
}

func (s *readCall) OnEnded(err error)       { s.err = err }
func (s *readCall) LogAttrs() []any         { return []any{"topic", s.nodeSelector.topic} }
func (s *readCall) IsReconnectUrgent() bool { return true }

package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// controlIdle is how long the connection for Declare, Lookup and the like is kept without a request: shorter than the
	// broker's patience, so that it needs no keepalive.
	controlIdle = 10 * time.Second
	// callPatience is how long Declare, Lookup and the like go on trying, if their context allows it.
	callPatience = time.Minute
)

// DefaultPort is the broker's client port, for addresses that name none.
const DefaultPort = "7188"

// Client knows the brokers and opens Producers and Consumers on them. It may be used by several goroutines.
type Client struct {
	cfg     config
	options config          // cfg without the defaults that depend on the number of nodes
	ctx     context.Context // ends with Close
	cancel  context.CancelFunc
	wg      sync.WaitGroup // the sessions of producers and consumers

	nodes nodes
	scout scout

	routes routeCache
	groups replicaGroups
	owned  bool // by the Client whose ShareClient returned it

	mu     sync.Mutex
	closed bool

	control chan *link // holds the control connection, or nil, when nobody uses it
	idle    *time.Timer
}

// Topic is what the broker says about a topic.
type Topic struct {
	ID         uint16 // 0 for a spread topic
	Name       string
	Partitions uint16
	Created    bool // Declare created it just now
}

// DeclareOptions are the settings of Declare.
type DeclareOptions struct {
	// Partitions of a new topic, fixed for its life. 0 takes the existing topic's count, or the broker's default.
	Partitions uint16
	// Settings is a JSON object of topic settings for a new topic, such as {"retention_ms":86400000}; see package protocol. Empty
	// sends none.
	Settings []byte
}

// Dial connects to a broker and authenticates. addr is host:port, or several of them separated by commas: the nodes of one
// cluster, best all of them, in any order. Without a port it is DefaultPort. They are tried in turn, once each, and ctx
// bounds that; from then on the Client finds the node that leads by itself, whenever it changes. It prefers the given addresses
// to the ones that nodes advertise. A single address may be a load balancer in front of the cluster.
func Dial(ctx context.Context, addr string, opts ...Option) (*Client, error) {
	cfg := defaultConfig()
	for _, opt := range opts {
		opt(&cfg)
	}
	addrs, err := parseAddrs(addr)
	if err != nil {
		return nil, fmt.Errorf("client: %w", err)
	}
	c := newClient(context.Background(), cfg, addrs)
	var l *link
	if err = c.cfg.validate(); err != nil {
		err = fmt.Errorf("client: %w", err)
	} else {
		l, err = c.dialAny(ctx)
	}
	c.giveControl(l)
	if err != nil {
		c.close()
		return nil, err
	}
	return c, nil
}

// newClient returns a Client that ends with ctx. The caller holds its control connection, of which there is none yet.
func newClient(ctx context.Context, cfg config, addrs []string) *Client {
	c := &Client{cfg: cfg, options: cfg, control: make(chan *link, 1)}
	c.cfg.complete(len(addrs))
	c.nodes.addrs = addrs
	c.nodes.pin(cfg.clusterID)
	c.ctx, c.cancel = context.WithCancel(ctx)
	c.idle = time.AfterFunc(controlIdle, c.dropControl)
	return c
}

// dialAny tries the nodes in turn, once each.
func (c *Client) dialAny(ctx context.Context) (*link, error) {
	var problems []error
	s := c.newSearch()
	for addr := s.next(); addr != "" && ctx.Err() == nil; addr = s.next() {
		l, err := c.openLink(ctx, addr, s.timeout())
		if err == nil {
			return l, nil
		}
		s.failed(addr, false, err)
		problems = append(problems, err)
	}
	switch len(problems) {
	case 0:
		return nil, fmt.Errorf("client: %w", ctx.Err())
	case 1:
		return nil, problems[0]
	default:
		return nil, &unreachable{problems}
	}
}

// unreachable is why none of several nodes took the client.
type unreachable struct{ problems []error }

func (u *unreachable) Error() string {
	var b strings.Builder
	b.WriteString("could not connect to any node")
	for i, err := range u.problems {
		b.WriteString([]string{": ", "; "}[min(i, 1)])
		b.WriteString(err.Error())
	}
	return b.String()
}

func (u *unreachable) Unwrap() []error { return u.problems }

// Close ends every Producer and Consumer of the Client at once; what they had not finished fails with ErrClosed. Close
// them first, each with its own Close, to finish in an orderly way.
func (c *Client) Close() error {
	if !c.owned {
		c.close()
	}
	return nil
}

func (c *Client) close() {
	c.mu.Lock()
	c.closed = true
	c.mu.Unlock()
	c.cancel()
	c.idle.Stop()
	if l := <-c.control; l != nil {
		l.close()
	}
	c.control <- nil
	c.groups.close()
	c.wg.Wait()
}

// spawn runs f on a goroutine that Close waits for, unless the Client is closed. f must end when c.ctx does.
func (c *Client) spawn(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.closed {
		c.wg.Go(f)
	}
}

// session is a Producer's or Consumer's side of a connection that is opened again when it breaks.
type session interface {
	// serve uses l until it breaks. progress says that it did something useful, so the next pause starts small again. errAside
	// means that it had no use for a connection for a while, and has one now.
	serve(ctx context.Context, l *link) (progress bool, err error)
	// down is told why there is no connection, before each pause and then every second of it. An error ends the session.
	down(err error) error
	// ended is called once, at the end of the session.
	ended(err error)
	// owner names the Producer or Consumer in the log: keys and values.
	owner() []any
	// urgent says that the broker forgets something of the session soon, so that the pauses between two attempts stay short.
	urgent() bool
}

// urgentPause bounds the pauses of what is urgent.
const urgentPause = time.Second

// run keeps s connected until ctx ends or an error that no reconnection can mend.
func (c *Client) run(ctx context.Context, s session) {
	way := c.newSearch()
	var out outage
	for {
		addr := way.begin()
		l, err := c.openLink(ctx, addr, way.timeout())
		opened, worked := err == nil, false
		if opened {
			since := time.Now()
			l.ready = func() {
				if !worked {
					worked = true
					out.over(ctx, c.cfg.logger, s, addr)
				}
			}
			c.scout.links.Store(l, nil)
			stop := context.AfterFunc(ctx, l.close)
			var progress bool
			progress, err = s.serve(ctx, l)
			stop()
			l.close()
			c.scout.links.Delete(l)
			if progress || time.Since(since) > c.cfg.backoffMax {
				way.succeeded()
			} else if time.Since(since) > minAttempt {
				way.unlisted.since = nil // the node may have led an idle session meanwhile
			}
		}
		if ctx.Err() != nil {
			s.ended(ErrClosed)
			return
		}
		if errors.Is(err, errAside) {
			continue
		}
		if errors.Is(err, ErrAccessDenied) && !outlastsDenial(s, err) { // reconnecting cannot help
			s.ended(err)
			return
		}
		if end := s.down(err); end != nil {
			s.ended(end)
			return
		}
		way.failed(addr, opened, err)
		if worked {
			out.begins(ctx, c.cfg.logger, s, addr, err)
		} else {
			out.goesOn(ctx, c.cfg.logger, s, err)
		}
		if way.next() != "" {
			continue
		}
		if end := way.hopeless(); end != nil && !outlastsDenial(s, end) {
			s.ended(end)
			return
		}
		pause := way.pause()
		if pause > urgentPause && s.urgent() {
			pause = urgentPause*3/4 + rand.N(urgentPause/4)
		}
		if end := c.rest(ctx, s, pause, err); end != nil {
			s.ended(end)
			return
		}
	}
}

// rest is a pause. It may be longer than the deadlines of what the session has, so it is told every second that there is still no
// connection. An error ends the session.
func (c *Client) rest(ctx context.Context, s session, pause time.Duration, cause error) error {
	for end := time.Now().Add(pause); ; {
		left := time.Until(end)
		if sleep(ctx, min(left, c.cfg.tick)) != nil {
			return ErrClosed
		}
		if left <= c.cfg.tick {
			return nil
		}
		if err := s.down(cause); err != nil {
			return err
		}
	}
}

// start runs s in a goroutine of its own until cancel is called or the Client is closed. done is closed at its end.
func (c *Client) start(s session) (cancel context.CancelFunc, done chan struct{}, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil, nil, ErrClosed
	}
	ctx, cancel := context.WithCancel(c.ctx)
	done = make(chan struct{})
	c.wg.Add(1)
	go func() {
		defer c.wg.Done()
		defer close(done)
		defer cancel()
		c.run(ctx, s)
	}()
	return cancel, done, nil
}

// Declare creates a topic, or finds it if it exists. An existing topic with another partition count is
// ErrTopicExistsMismatch, a name that is not allowed ErrInvalidTopic. It never creates a spread topic, but finds one by any partition count
// that it has had.
func (c *Client) Declare(ctx context.Context, name string, opts DeclareOptions) (Topic, error) {
	if err := protocol.ValidateTopic([]byte(name)); err != nil {
		return Topic{}, fmt.Errorf("declare: %w", err)
	}
	m := protocol.Declare{Topic: []byte(name), Partitions: opts.Partitions}
	if len(opts.Settings) > 0 {
		if len(opts.Settings) > 0xFFFF {
			return Topic{}, fmt.Errorf("declare %q: settings of %d bytes, the limit is 65535", name, len(opts.Settings))
		}
		m.Flags |= protocol.DeclareFlagSettings
		m.Settings = opts.Settings
	}
	return c.declare(ctx, "declare", &m)
}

// SetTopic gives an existing topic (else ErrUnknownTopic) other settings, as in DeclareOptions; what settings leave out gets its
// default.
func (c *Client) SetTopic(ctx context.Context, name string, settings []byte) error {
	err := protocol.ValidateDelete([]byte(name))
	if err == nil && len(settings) > 0xFFFF {
		err = fmt.Errorf("settings of %d bytes, the limit is 65535", len(settings))
	}
	if err != nil {
		return fmt.Errorf("set %q: %w", name, err)
	}
	_, err = c.declare(ctx, "set", &protocol.Declare{
		Topic: []byte(name), Flags: protocol.DeclareFlagSettings | protocol.DeclareFlagUpdate, Settings: settings,
	})
	return err
}

// Lookup finds a topic without ever creating it; ErrUnknownTopic if there is none. It also finds system topics, such as
// "$dlq.billing".
func (c *Client) Lookup(ctx context.Context, name string) (Topic, error) {
	if err := protocol.ValidateLookup([]byte(name)); err != nil {
		return Topic{}, fmt.Errorf("look up: %w", err)
	}
	return c.declare(ctx, "look up", &protocol.Declare{Topic: []byte(name), Flags: protocol.DeclareFlagLookup})
}

// DeleteTopic deletes a topic with everything in it. Deleting what does not exist may be ErrUnknownTopic; it is
// otherwise idempotent. A dead-letter topic, $dlq.<group>, is made anew when the next message needs it; while one is on its
// way there deleting it is refused with protocol.CodeBackpressure. A spread topic is refused with protocol.CodeSpreadTopic: delete it with
// mortarctl.
func (c *Client) DeleteTopic(ctx context.Context, name string) error {
	if err := protocol.ValidateDelete([]byte(name)); err != nil {
		return fmt.Errorf("delete: %w", err)
	}
	_, err := c.declare(ctx, "delete", &protocol.Declare{Topic: []byte(name), Flags: protocol.DeclareFlagDelete})
	return err
}

// lookUpLocal is Lookup that does not follow routes.
func (c *Client) lookUpLocal(ctx context.Context, name string) (Topic, error) {
	if err := protocol.ValidateLookup([]byte(name)); err != nil {
		return Topic{}, fmt.Errorf("look up: %w", err)
	}
	return c.declareLocal(ctx, "look up", &protocol.Declare{Topic: []byte(name), Flags: protocol.DeclareFlagLookup})
}

func (c *Client) declare(ctx context.Context, what string, m *protocol.Declare) (t Topic, err error) {
	r, err := c.plainOrRoute(ctx, string(m.Topic), func(ctx context.Context) (err error) {
		t, err = c.declareLocal(ctx, what, m)
		return err
	})
	if r != nil {
		return c.declareSpread(ctx, r, what, m)
	}
	return t, err
}

func (c *Client) declareLocal(ctx context.Context, what string, m *protocol.Declare) (Topic, error) {
	result, err := c.call(ctx, m.AppendFrame(nil))
	if err != nil {
		return Topic{}, fmt.Errorf("%s %q: %w", what, m.Topic, err)
	}
	var r protocol.DeclareResult
	if err := r.Decode(result); err != nil {
		return Topic{}, fmt.Errorf("%s %q: %w", what, m.Topic, err)
	}
	return Topic{ID: r.TopicID, Name: string(m.Topic), Partitions: r.Partitions, Created: !r.Existed}, nil
}

// call sends one idempotent request over the control connection and waits for the answer. Broken connections, nodes that
// do not lead and retriable refusals are dealt with by trying again until ctx or callPatience ends. Others have their turn
// between two attempts.
func (c *Client) call(ctx context.Context, frame []byte) ([]byte, error) {
	ctx, cancel := context.WithCancel(ctx) // ends with the Client, too, whose Close waits for the connection
	defer cancel()
	defer context.AfterFunc(c.ctx, cancel)()
	deadline := time.Now().Add(callPatience)
	way := c.newSearch()
	var failures callFailures
	for {
		l, err := c.takeControl(ctx)
		switch {
		case errors.Is(err, ErrClosed):
			return nil, err
		case err != nil:
			return nil, outOfTime(err, failures.last)
		}
		reused := l != nil
		result, addr, err := c.tryCall(ctx, &l, way, frame)
		result = bytes.Clone(result) // it lies in the buffer of the connection, which is given back here
		closed := l == nil
		c.giveControl(l)
		if err == nil {
			return result, nil
		}
		if c.ctx.Err() != nil {
			return nil, ErrClosed
		}
		if end := ended(ctx); end != nil {
			return nil, outOfTime(end, failures.last)
		}
		code, refused := protocol.CodeOf(err)
		failures.add(addr, err)
		switch {
		case !refused && reused:
			continue // the old connection was dead; a new one is opened at once
		case refused && !fatal(err) && !elsewhere(err) && !code.Retriable():
			return nil, err
		}
		if closed {
			way.failed(addr, refused, err)
			if way.next() != "" {
				continue
			}
			if end := way.hopeless(); end != nil {
				return nil, end
			}
		}
		way.waitFor(err)
		pause := way.pause()
		if time.Now().Add(pause).After(deadline) {
			return nil, failures.last
		}
		if ctxErr := sleep(ctx, pause); ctxErr != nil && c.ctx.Err() == nil {
			return nil, outOfTime(ctxErr, failures.last)
		}
	}
}

// takeControl waits for the control connection, which is nil where there is none. ErrClosed after Close.
func (c *Client) takeControl(ctx context.Context) (*link, error) {
	select {
	case l := <-c.control:
		if c.ctx.Err() == nil {
			return l, nil
		}
		c.control <- l
	case <-ctx.Done():
	}
	if c.ctx.Err() != nil {
		return nil, ErrClosed
	}
	return nil, ctx.Err()
}

// giveControl ends a takeControl; l is nil where the connection was closed.
func (c *Client) giveControl(l *link) {
	c.idle.Reset(controlIdle)
	c.control <- l
}

// ended is ctx.Err() that does not wait for the timer: a connection may notice the deadline first.
func ended(ctx context.Context) error {
	if deadline, ok := ctx.Deadline(); ok && ctx.Err() == nil && !time.Now().Before(deadline) {
		return context.DeadlineExceeded
	}
	return ctx.Err()
}

// callFailures keeps the failure of a call's attempts that is worth reporting.
type callFailures struct {
	last error
	// refuser is the node that has refused the call for a reason of its own, such as a write fence. A redirect to it adds nothing.
	refuser string
}

func (f *callFailures) add(addr string, err error) {
	if f.refuser != "" && leaderOf(err) == f.refuser {
		return
	}
	f.last = telling(f.last, err)
	if code, refused := protocol.CodeOf(err); refused && code != protocol.CodeStaleLeaderEpoch {
		f.refuser = addr
	} else if refused || addr == f.refuser {
		f.refuser = ""
	}
}

// telling returns which of two failures is worth reporting, the last one so far or a later one: what a node says tells more than that
// another one is down, unless that is the one that it named as the leader.
func telling(last, later error) error {
	_, refused := protocol.CodeOf(later)
	m := (*misled)(nil)
	if refused && errors.As(last, &m) && m.refusal.Error() == later.Error() {
		return last // said again; the leader is down until that is known better
	}
	if _, said := protocol.CodeOf(last); refused || !said {
		return later
	}
	leader := leaderOf(last)
	if leader == "" || later == nil || !strings.Contains(later.Error(), leader) {
		return last
	}
	if errors.As(last, &m) {
		last = m.refusal
	}
	return &misled{last, later}
}

// misled is a refusal that names a leader which can't be reached.
type misled struct{ refusal, cause error }

func (m *misled) Error() string {
	return fmt.Sprintf("%v, which can't be reached: %v", m.refusal, m.cause)
}

func (m *misled) Unwrap() []error { return []error{m.refusal, m.cause} }

// outOfTime is the error of a call whose context has ended; last is what the attempt before failed with.
func outOfTime(ctxErr, last error) error {
	if last == nil {
		return ctxErr
	}
	return fmt.Errorf("%w; the last attempt: %w", ctxErr, last)
}

// tryCall makes one attempt on *l, which it opens if it is nil, and closes and clears when it is of no use any more. addr
// is the node that was tried.
func (c *Client) tryCall(ctx context.Context, l **link, way *search, frame []byte) (result []byte, addr string, err error) {
	if *l == nil {
		addr = way.begin()
		opened, err := c.openLink(ctx, addr, way.timeout())
		if err != nil {
			return nil, addr, err
		}
		*l = opened
	}
	used, op := *l, protocol.Op(frame[protocol.LengthSize])
	if !used.v2 && (op == protocol.OpRoute || op == protocol.OpSetRoute) { // the broker would close the connection
		return nil, used.addr, errNoRoutes
	}
	if op == protocol.OpDefinition && !used.broker.Features.Has(protocol.FeatureDefinitions) {
		return nil, used.addr, errNoDefinitions
	}
	stop := context.AfterFunc(ctx, used.close)
	stopDoubting := c.doubtFrom(quietLimit, used)
	_, err = used.nc.Write(frame)
	if err == nil {
		result, err = used.answer(op)
	}
	stopDoubting()
	if !stop() {
		*l = nil // ctx has ended, the connection is closed
	}
	if err == nil {
		return result, used.addr, nil
	}
	var refusal *Error
	if isRefusal := errors.As(err, &refusal); !isRefusal || c.leaves(refusal) || withoutQuorum(refusal.Code) {
		used.close()
		*l = nil
	}
	return nil, used.addr, err
}

// leaves reports whether a refused request is tried on another connection, at another node if there is one.
func (c *Client) leaves(refusal *Error) bool {
	return refusal.Code.Closes() || fatal(refusal) || elsewhere(refusal) || (withoutQuorum(refusal.Code) && c.nodes.count() > 1)
}

// dropControl closes the control connection unless it is in use.
func (c *Client) dropControl() {
	select {
	case l := <-c.control:
		if l != nil {
			l.close()
		}
		c.control <- nil
	default: // in use
	}
}

package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	mathrand "math/rand/v2"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// maxPublishes is how many messages of all partitions together may be unanswered. The broker refuses those of a connection that has
// 65 536 of them, and closes it at twice as many: with more than 64 partitions their windows alone would not prevent that.
const maxPublishes = 32 << 10

// Producer publishes to one topic over a connection of its own. It may be used by several goroutines; messages of one
// goroutine to one partition are stored in the order of the calls.
//
// Every message is sent with a producer id and a sequence number, and kept until it is answered: after a lost
// connection the unanswered ones are sent again, in order, and the broker recognises those that it had stored.
type Producer struct {
	client *Client
	opts   ProducerOptions
	topic  Topic
	flags  uint16

	cancel  context.CancelFunc
	done    chan struct{} // the session has ended
	link    *link         // belongs to the session's goroutine, like served: there was a connection before
	served  bool
	binding topicBinding // changes only while there is no writer

	mu       sync.Mutex
	closed   bool  // no more Sends
	err      error // why the session ended
	parts    []*partition
	spread   int // the partition that the next message without key goes to
	inflight ring[entry]
	bytes    int  // of all unanswered frames
	count    int  // all unanswered messages
	waiting  int  // goroutines that wait for room (or for Flush)
	stuck    bool // it was logged that messages are not taken
	room     chan struct{}
	out      outbox
	batcher  batcher
	finished []completion // delivered by unlock
	unheard  *unheard     // since the last Flush

	// Telling the senders of answered messages; see unlock.
	calling int           // those who are being told at present
	failing bool          // some of their messages have failed: nothing is sent until that is told
	delayed ring[delayed] // accepted meanwhile
	calls   int           // numbers those times
	places  int           // how many messages beyond the limits are accepted meanwhile
	watched bool          // a timer looks whether they wait for those who wait for room
	stall   *time.Timer   // that one
	widened int           // how many times it has found that: the limits are wider until they are told
}

// NewProducer returns a Producer for an existing topic; ErrUnknownTopic if Declare never created it. When the topic is deleted, publishes fail
// with that error as well; once there is one of its name again it takes a new Producer.
func (c *Client) NewProducer(ctx context.Context, topic string, opts ProducerOptions) (*Producer, error) {
	if err := opts.setDefaults(); err != nil {
		return nil, fmt.Errorf("producer for %q: %w", topic, err)
	}
	t, err := c.lookUpLocal(ctx, topic)
	if err != nil {
		return nil, fmt.Errorf("producer: %w", err)
	}
	if t.Partitions == 0 {
		return nil, fmt.Errorf("producer for %q: the broker says that the topic has no partitions", topic)
	}
	p := &Producer{
		client: c, opts: opts, topic: t, flags: uint16(opts.Durability), room: make(chan struct{}), unheard: new(unheard),
		parts: make([]*partition, t.Partitions),
	}
	p.out.init(&p.mu, p.sendDrafts)
	p.batcher.window = opts.MaxInFlight
	p.spread = mathrand.IntN(len(p.parts)) // many short-lived producers spread as well as one that lives long
	id := p.newProducerID()
	for i := range p.parts {
		p.parts[i] = &partition{id: uint16(i), producerID: id, next: 1}
	}
	if p.cancel, p.done, err = c.start(p); err != nil {
		return nil, err
	}
	return p, nil
}

// newProducerID draws a random id; 0 means a plain publish.
func (p *Producer) newProducerID() uint64 {
	if p.opts.Plain {
		return 0
	}
	for {
		var b [8]byte
		_, _ = rand.Read(b[:]) // never fails, by its documentation
		if id := binary.BigEndian.Uint64(b[:]); id != 0 {
			return id
		}
	}
}

// Topic returns what the broker said about the topic.
func (p *Producer) Topic() Topic { return p.topic }

// waiters are the futures of Send, reused because nobody else sees them.
var waiters = sync.Pool{New: func() any { return &waiter{ch: make(chan struct{}, 1)} }}

type waiter struct {
	ch     chan struct{}
	result Result
	err    error
	wake   func(Result, error)
}

func getWaiter() *waiter {
	w := waiters.Get().(*waiter)
	if w.wake == nil {
		w.wake = func(r Result, err error) {
			w.result, w.err = r, err
			w.ch <- struct{}{}
		}
	}
	return w
}

// Send publishes a message and waits for the broker's answer. If ctx ends first the message may be stored all the same.
func (p *Producer) Send(ctx context.Context, m Record) (Result, error) {
	w := getWaiter()
	if err := p.enqueue(ctx, &m, nil, w.wake); err != nil {
		waiters.Put(w)
		return Result{}, err
	}
	answered := func() (Result, error) {
		r, err := w.result, w.err
		waiters.Put(w)
		return r, err
	}
	select {
	case <-w.ch:
		return answered()
	case <-ctx.Done():
		select { // both may be true
		case <-w.ch:
			return answered()
		default: // w is left to the answer that is still to come
		}
		p.mu.Lock()
		cause := p.trouble()
		p.mu.Unlock()
		return Result{}, fmt.Errorf("publish to %q: %w; the message may be stored", p.topic.Name, outOfTime(ctx.Err(), cause))
	}
}

// SendAsync publishes a message without waiting for the answer. It blocks, at most until ctx ends, while
// MaxInFlight or MaxBufferedBytes is used up. Errors of the call itself are in the Future too. Whoever doesn't look at Futures hears
// from Flush and Close whether something has failed.
func (p *Producer) SendAsync(ctx context.Context, m Record) *Future {
	f := new(Future)
	if err := p.enqueue(ctx, &m, f, nil); err != nil {
		p.mu.Lock()
		p.unheard.fails(f, err)
		p.mu.Unlock()
		f.finish(Result{Tag: m.Tag}, err)
	}
	return f
}

// SendFunc is SendAsync with a function in place of a Future: the cheapest way to publish much. done is called exactly
// once if SendFunc returns nil, else never. It runs on the goroutine that reads the broker's answers, in the order of
// the messages of each partition, and must not block: calling Send, Flush or Close from it deadlocks. It may publish more with SendFunc
// or SendAsync, the same message again for example.
//
// Until it has returned from a failure nothing else is sent, so that it can end the context of what would follow: messages that are
// accepted meanwhile wait, and those of Send and SendFunc whose context has ended then fail with its error.
func (p *Producer) SendFunc(ctx context.Context, m Record, done func(Result, error)) error {
	return p.enqueue(ctx, &m, nil, done)
}

// enqueue checks a message and queues it behind the others.
func (p *Producer) enqueue(ctx context.Context, m *Record, future *Future, f func(Result, error)) error {
	if err := m.checkSizes(); err != nil {
		return fmt.Errorf("publish to %q: %w", p.topic.Name, err)
	}
	delay, err := m.delayMs()
	if err != nil {
		return fmt.Errorf("publish to %q: %w", p.topic.Name, err)
	}
	out := outgoing{
		pubOptions: pubOptions{p.flags, delay}, needsBatch: p.opts.Compression != CompressionNone,
		sender: sender{future, f, m.Tag, protocol.PubFrameLen(len(m.Key), len(m.Value))},
	}
	if len(m.Key) > 0 {
		out.Key = m.Key
	}
	if out.Value = m.Value; m.Value == nil {
		out.Value = []byte{}
	}
	if m.Redriven {
		out.flags |= protocol.PubFlagRedriven
	}
	if delay > 0 {
		out.flags |= protocol.PubFlagDelay
		out.size += protocol.PubDelayLen
	}
	if m.Properties.any() {
		buf := headerBuffers.Get().(*[]byte)
		defer headerBuffers.Put(buf)
		if err := m.Properties.encode(&out.Message, buf); err != nil {
			return fmt.Errorf("publish to %q: %w", p.topic.Name, err)
		}
		out.needsBatch = true
		out.size += len(out.Headers)
	}
	return p.admit(ctx, m.Key, &out)
}

// admit routes a message by key and accepts it once there is room.
func (p *Producer) admit(ctx context.Context, key []byte, m *outgoing) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	part, err := p.route(key)
	if err != nil {
		return err
	}
	if err := p.awaitRoom(ctx, part, m.size); err != nil {
		return fmt.Errorf("publish to %q: too many messages in flight: %w", p.topic.Name, outOfTime(err, p.trouble()))
	}
	if err := ctx.Err(); err != nil { // looked at last: a failure that was told may have ended it
		return fmt.Errorf("publish to %q: %w before anything was sent", p.topic.Name, err)
	}
	if p.closed {
		return p.closedError()
	}
	if m.needsBatch && p.batcher.framing == singlesOnly {
		return fmt.Errorf("publish to %q: %w", p.topic.Name, errNeedsBatches)
	}
	part.unanswered++
	p.count++
	p.bytes += m.size
	if !p.failing {
		p.accept(part, m)
		return nil
	}
	if m.future != nil {
		ctx = context.WithoutCancel(ctx) // the caller may end it now
	}
	p.delayed.push(delayed{m.clone(), part, ctx})
	return nil
}

// stallLimit is how long messages wait for room in vain while functions given to SendFunc run before more of them are taken; that doubles
// each time, up to maxStall.
const (
	stallLimit = 10 * time.Millisecond
	maxStall   = time.Minute
)

// awaitRoom waits until a message of size bytes may be accepted, or the Producer is closed. No answer is read while functions given to
// SendFunc run, so that there may be no room before they return, and others may have taken what the answers left. So whoever comes
// meanwhile may publish a message beyond the limits for each one that was answered. And the functions may wait for whoever waits here:
// it has a lock that one of them wants, or is one of them itself. So all who wait go on after a while, and the limits are wider for the
// rest. More is accepted then, not more sent.
func (p *Producer) awaitRoom(ctx context.Context, part *partition, size int) error {
	if p.places > 0 && p.bytes+size <= 2*p.opts.MaxBufferedBytes && p.full(part, size) {
		p.places--
		return nil
	}
	for widened := p.widened; !p.closed && p.full(part, size) && p.widened <= widened; {
		if p.calling > 0 && !p.watched {
			p.watchStall()
		}
		if err := p.wait(ctx); err != nil {
			return err
		}
		widened = min(widened, p.widened)
	}
	return nil
}

// watchStall has that happen if the functions that run now still do after a while.
func (p *Producer) watchStall() {
	p.watched = true
	calls := p.calls
	p.stall = time.AfterFunc(min(stallLimit<<min(p.widened, 16), maxStall), func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.watched = false
		switch {
		case p.calling == 0 || p.waiting == 0: // who waits then begins anew
		case calls == p.calls:
			p.widened++
			p.broadcast()
		default:
			p.watchStall()
		}
	})
}

// told ends what watchStall and places have allowed: the functions have returned.
func (p *Producer) told() {
	p.calling, p.places = 0, 0
	if p.widened > 0 {
		p.widened = 0
		if p.watched && p.stall.Stop() {
			p.watchStall() // the next ones need not wait as long as these
		}
	}
}

// full reports whether a message of size bytes has to wait for answers to others.
func (p *Producer) full(part *partition, size int) bool {
	times := 1 << min(p.widened, 16)
	return part.unanswered >= times*p.batcher.window || p.count >= times*maxPublishes ||
		(p.count > 0 && p.bytes+size > (1+p.widened)*p.opts.MaxBufferedBytes)
}

// trouble returns why messages are not taken, nil if they are: what the partition says that has failed for longest.
func (p *Producer) trouble() error {
	var worst *partition
	for _, part := range p.parts {
		if part.last != nil && (worst == nil || part.since.Before(worst.since)) {
			worst = part
		}
	}
	if worst == nil {
		return nil
	}
	return worst.last
}

// shunFor is how long messages without key avoid a partition that the broker can't take any for.
const shunFor = 10 * time.Second

// route picks the partition of a key. Messages without key go round by turns, past those that take none for the moment.
func (p *Producer) route(key []byte) (*partition, error) {
	if p.opts.Route != nil {
		id := p.opts.Route(key, uint16(len(p.parts)))
		if int(id) >= len(p.parts) {
			return nil, fmt.Errorf("publish to %q: Route chose partition %d of %d", p.topic.Name, id, len(p.parts))
		}
		return p.parts[id], nil
	}
	if len(key) > 0 && p.opts.Murmur2 {
		return p.parts[murmur2Partition(key, uint16(len(p.parts)))], nil
	}
	if len(key) > 0 {
		return p.parts[protocol.Route(key, uint16(len(p.parts)))], nil
	}
	first := p.turn()
	var full *partition // the first that takes messages, though not now
	for part, n := first, 1; n <= len(p.parts); part, n = p.turn(), n+1 {
		switch {
		case part.holding || !part.shunned.IsZero() && time.Since(part.shunned) <= shunFor:
		case part.unanswered < p.batcher.window:
			return part, nil
		case full == nil:
			full = part
		}
	}
	return cmp.Or(full, first), nil
}

// turn returns the partition whose turn it is.
func (p *Producer) turn() *partition {
	part := p.parts[p.spread]
	if p.spread++; p.spread == len(p.parts) {
		p.spread = 0
	}
	return part
}

// owner implements session.
func (p *Producer) owner() []any { return []any{"producer", p.topic.Name} }

// urgent implements session.
func (p *Producer) urgent() bool { return false }

// wait releases the lock until something was answered or the session ended.
func (p *Producer) wait(ctx context.Context) error {
	ch := p.room
	p.waiting++
	p.mu.Unlock()
	var err error
	select {
	case <-ch:
	case <-ctx.Done():
		err = ctx.Err()
	}
	p.mu.Lock()
	p.waiting--
	return err
}

// broadcast wakes everybody in wait.
func (p *Producer) broadcast() {
	if p.waiting > 0 {
		close(p.room)
		p.room = make(chan struct{})
	}
}

func (p *Producer) closedError() error {
	if p.err != nil {
		return fmt.Errorf("publish to %q: %w", p.topic.Name, p.err)
	}
	return fmt.Errorf("publish to %q: %w", p.topic.Name, ErrClosed)
}

// Flush waits until nothing is unanswered and the functions given to SendFunc have returned: one that calls it deadlocks. Messages that
// others send meanwhile make it wait longer. It returns an error if messages of SendAsync have failed since the last Flush and nobody has
// got that from their Futures; errors.Is matches the reason of one of them.
func (p *Producer) Flush(ctx context.Context) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	before := p.unheard // another Flush may end first, and begin anew
	for p.count+p.calling > 0 {
		if err := p.wait(ctx); err != nil {
			return fmt.Errorf("flush %q: %d messages are still in flight: %w", p.topic.Name, p.count+p.calling, outOfTime(err, p.trouble()))
		}
	}
	now := p.unheard
	p.unheard = new(unheard)
	if err := cmp.Or(before.err(), now.err()); err != nil {
		return fmt.Errorf("flush %q: %w", p.topic.Name, err)
	}
	return nil
}

// Close refuses further messages, waits for the answers to the earlier ones until ctx ends, and closes the connection.
// What is unanswered then fails with ErrClosed, and may be stored all the same. It returns Flush's error.
func (p *Producer) Close(ctx context.Context) error {
	p.mu.Lock()
	p.closed = true
	p.broadcast()
	p.mu.Unlock()
	err := p.Flush(ctx)
	p.cancel()
	<-p.done
	return err
}

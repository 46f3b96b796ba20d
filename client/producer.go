package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/protocol"
)

// maxPublishes is how many messages of all partitions together may be unanswered. The broker refuses those of a connection that has
// 65 536 of them, and closes it at twice as many: with more than 64 partitions their windows alone would not prevent that.
const maxPublishes = 32 << 10

// Producer publishes to one topic over its own connection. It is safe for concurrent use. The messages that one
// goroutine sends to one partition are stored in the order of the calls.
//
// Each message has a producer id and a sequence number, and is kept until the broker responds. After a lost connection
// the Producer resends the messages in flight, in order, and the broker drops those that it has already stored.
//
// On a spread topic it has a connection to each replica group, and partition numbers are global. A message with a key
// waits for its replica group. One without a key avoids those that are down or slow. An accepted message never moves to
// another replica group, so it is never stored twice. The limits on messages in flight apply to each replica group
// separately. A Producer continues when its plain topic is adopted as a spread topic.
type Producer struct {
	opts   ProducerOptions
	topic  Topic
	flags  uint16
	grown  partitionCount // of a plain topic
	usable partitionCount // follows grown, once messages are routed to the added partitions
	// newestRoute is nil on a plain topic.
	newestRoute atomic.Pointer[Route]

	mu       sync.Mutex
	spread   *spreadProducer // nil on a plain topic
	closed   bool            // no more Sends
	err      error           // why, if not because of Close
	sessions []*producerSession
	parts    []*partition // of all sessions
	count    int          // all messages without a response
	waiting  int          // goroutines that wait for capacity (or in Flush)
	room     chan struct{}
	finished []completion // delivered by unlock
	unheard  *unheard     // since the last Flush
	batches  uint64       // numbers the calls of SendBatch; see partition.routed

	// State of the result callbacks; see unlock.
	calling int                      // results that are being reported now
	idle    sync.Cond                // calling has dropped to 0
	untold  bool                     // finished has a failure
	failing bool                     // nothing is sent until the failures have been reported
	delayed container.Deque[delayed] // accepted meanwhile
	calls   int                      // numbers those times
	places  int                      // how many messages beyond the limits are accepted meanwhile
	watched bool                     // a timer checks for callbacks that block on a waiting sender
	stall   *time.Timer              // that one
	widened int                      // stalls found; each widens the limits until the callbacks return
}

// NewProducer returns a Producer for an existing topic. The error is ErrUnknownTopic if there is none. If the topic is
// deleted later, publishes fail with the same error, and a recreated topic needs a new Producer.
func (c *Client) NewProducer(ctx context.Context, topic string, opts ProducerOptions) (*Producer, error) {
	if err := opts.setDefaults(); err != nil {
		return nil, fmt.Errorf("producer for %q: %w", topic, err)
	}
	p := &Producer{opts: opts, flags: uint16(opts.Durability), room: make(chan struct{}), unheard: new(unheard)}
	p.idle.L = &p.mu
	r, err := c.plainOrRoute(ctx, topic, func(ctx context.Context) (err error) {
		p.topic, err = c.lookUpLocal(ctx, topic)
		return err
	})
	if r != nil {
		err = p.openSpread(ctx, c, r)
	}
	switch {
	case err != nil:
		return nil, fmt.Errorf("producer: %w", err)
	case r != nil:
		return p, nil
	case p.topic.Partitions == 0:
		return nil, fmt.Errorf("producer for %q: the broker says that the topic has no partitions", topic)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := p.addSession(c, p.topic, nil); err != nil {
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

// Topic describes the Producer's topic. The partition count rises when the topic grows.
func (p *Producer) Topic() Topic {
	if r := p.newestRoute.Load(); r != nil {
		return spreadTopic(r)
	}
	return p.usable.of(p.topic)
}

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

// Send publishes a message and waits for the result. If ctx ends first, the message may still be stored.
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
		default: // the outstanding response still needs w
		}
		p.mu.Lock()
		cause := p.trouble()
		p.mu.Unlock()
		return Result{}, fmt.Errorf("publish to %q: %w; the message may be stored", p.topic.Name, link.WithLastError(ctx.Err(), cause))
	}
}

// SendAsync publishes a message without waiting for the result. It blocks while MaxInFlight or MaxBufferedBytes is
// reached, at most until ctx ends. The Future reports every error, including those of the call itself. Flush and Close
// report failures that were not read from a Future.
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

// SendFunc is SendAsync with a callback instead of a Future, which costs less. If it returns nil, done is called
// exactly once; otherwise never.
//
// Callbacks run one at a time, in the order of each partition's messages, on the goroutine that reads the broker's
// responses. So done must not block, and calling Send, Flush or Close from it deadlocks. It may call SendFunc or
// SendAsync, for example to retry.
//
// After a failure nothing more is sent until done returns, so done can cancel the context of later messages. Messages
// of Send and SendFunc that were accepted meanwhile then fail with that context's error.
func (p *Producer) SendFunc(ctx context.Context, m Record, done func(Result, error)) error {
	return p.enqueue(ctx, &m, nil, done)
}

// enqueue checks a message and queues it after the others.
func (p *Producer) enqueue(ctx context.Context, m *Record, future *Future, f func(Result, error)) error {
	var headers *[]byte
	if m.Properties.any() {
		headers = headerBuffers.Get().(*[]byte)
		defer headerBuffers.Put(headers)
	}
	var out outgoing
	if err := p.prepare(m, &out, headers); err != nil {
		return fmt.Errorf("publish to %q: %w", p.topic.Name, err)
	}
	out.future, out.f, out.tag = future, f, m.Tag
	return p.admit(ctx, m.Key, &out)
}

// prepare checks m and fills in out, which is zero, except for who gets the result. headers is the buffer for m's
// properties, and may be nil if it has none.
func (p *Producer) prepare(m *Record, out *outgoing, headers *[]byte) error {
	if err := m.checkSizes(); err != nil {
		return err
	}
	out.flags, out.needsBatch = p.flags, p.opts.Compression != CompressionNone
	out.count, out.size = 1, int32(protocol.PubFrameLen(len(m.Key), len(m.Value)))
	out.Key, out.Value = m.encodedKeyValue()
	if m.Redriven {
		out.flags |= protocol.PubFlagRedriven
	}
	if m.Delay != 0 || !m.DeliverAt.IsZero() {
		delay, err := m.delayMs()
		if err != nil {
			return err
		}
		if delay > 0 {
			out.flags |= protocol.PubFlagDelay
			out.size += protocol.PubDelayLen
			out.delayMs, out.dueMs = delay, m.dueMs()
		}
	}
	if headers != nil && m.Properties.any() {
		if err := m.Properties.encode(&out.Message, headers); err != nil {
			return err
		}
		out.needsBatch = true
		out.alone = m.Redriven && len(out.Headers.Get(batch.GroupHeader)) > 0
		out.size += int32(len(out.Headers))
	}
	return nil
}

// admit routes a message by key and accepts it once there is capacity.
func (p *Producer) admit(ctx context.Context, key []byte, m *outgoing) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	part, err := p.route(key, int(m.size))
	if err != nil {
		return err
	}
	if p.full(part, int(m.size)) {
		var move func(*Producer, int) *partition
		if p.balances(key) {
			move = (*Producer).balance
		}
		if part, err = p.awaitRoom(ctx, part, int(m.size), move); err != nil {
			return err
		}
	}
	if err := p.refusal(ctx, part, m.needsBatch); err != nil {
		return err
	}
	p.queue(ctx, part, m)
	return nil
}

// refusal returns why a message for part cannot be accepted, or nil. It follows any wait for capacity, during which a
// failure may have ended ctx.
func (p *Producer) refusal(ctx context.Context, part *partition, needsBatch bool) error {
	switch s, err := part.session, ctx.Err(); {
	case err != nil:
		return fmt.Errorf("publish to %q: %w before anything was sent", p.topic.Name, err)
	case p.closed:
		return p.closedError()
	case s.endErr != nil:
		return fmt.Errorf("publish to %q: %w", p.topic.Name, s.share.name(s.endErr))
	case needsBatch && s.batcher.framing == singlesOnly:
		return fmt.Errorf("publish to %q: %w", p.topic.Name, errNeedsBatches)
	}
	return nil
}

// queue accepts a message.
func (p *Producer) queue(ctx context.Context, part *partition, m *outgoing) {
	part.session.charge(part, int(m.size))
	if !p.failing {
		part.session.accept(part, m)
		return
	}
	if m.future != nil {
		ctx = context.WithoutCancel(ctx) // the caller may end it now
	}
	p.delayed.Push(delayed{m.clone(), part, ctx})
}

// stallLimit is how long senders wait for capacity while SendFunc callbacks run, before more messages are accepted. The
// wait doubles each time, up to maxStall.
const (
	stallLimit = 10 * time.Millisecond
	maxStall   = time.Minute
)

// awaitRoom waits until a message of size bytes may be accepted, or the Producer is closed. No response is read while
// SendFunc callbacks run, so no capacity may be freed before they return, and other senders may have taken what the
// responses freed. During the callbacks, one message beyond the limits is therefore accepted for each completed one. A
// callback may also be blocked by a sender that waits here, because the sender holds a lock that it needs or is the
// callback itself. So all waiting senders proceed after a timeout, and the limits stay wider until the callbacks
// return. That accepts more messages, but does not send more.
//
// It returns the partition that takes the message: part, or what move, unless that is nil, has chosen after a wait.
func (p *Producer) awaitRoom(
	ctx context.Context, part *partition, size int, move func(*Producer, int) *partition,
) (*partition, error) {
	if p.places > 0 && part.session.bytes+size <= 2*p.opts.MaxBufferedBytes && p.full(part, size) {
		p.places--
		return part, nil
	}
	for widened := p.widened; !p.closed && p.full(part, size) && p.widened <= widened; {
		if p.calling > 0 && !p.watched {
			p.watchStall()
		}
		if err := p.wait(ctx); err != nil {
			err = link.WithLastError(err, p.trouble())
			return nil, fmt.Errorf("publish to %q: too many messages in flight: %w", p.topic.Name, err)
		}
		if move != nil {
			part = move(p, size)
		}
		widened = min(widened, p.widened)
	}
	return part, nil
}

// watchStall starts a timer that releases the waiting senders if the current callbacks are still running by then.
func (p *Producer) watchStall() {
	p.watched = true
	calls := p.calls
	p.stall = time.AfterFunc(min(stallLimit<<min(p.widened, 16), maxStall), func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.watched = false
		switch {
		case p.calling == 0 || p.waiting == 0: // the next sender that waits restarts the timer
		case calls == p.calls:
			p.widened++
			p.broadcast()
		default:
			p.watchStall()
		}
	})
}

// told restores the normal limits once the callbacks have returned.
func (p *Producer) told() {
	p.calling, p.places = 0, 0
	p.idle.Broadcast()
	if p.widened > 0 {
		p.widened = 0
		if p.watched && p.stall.Stop() {
			p.watchStall() // the next ones need not wait as long as these
		}
	}
}

// full reports whether a message of size bytes has to wait for responses to earlier ones.
func (p *Producer) full(part *partition, size int) bool {
	s, times := part.session, 1<<min(p.widened, 16)
	return s.batcher.full(part, times) || s.backlog >= times*maxPublishes ||
		(s.backlog > 0 && s.bytes+size > (1+p.widened)*p.opts.MaxBufferedBytes)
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
	return worst.session.share.name(worst.last)
}

// balances reports whether a message with this key may go to any replica group.
func (p *Producer) balances(key []byte) bool {
	return p.spread != nil && len(key) == 0 && p.opts.Route == nil
}

// route picks the partition of a message.
func (p *Producer) route(key []byte, size int) (*partition, error) {
	partitions := uint16(len(p.parts))
	if p.spread != nil && len(key) > 0 {
		partitions = p.spread.keyPartitions
	}
	if p.opts.Route != nil {
		id := p.opts.Route(key, partitions)
		if int(id) >= len(p.parts) {
			return nil, fmt.Errorf("publish to %q: Route chose partition %d of %d", p.topic.Name, id, len(p.parts))
		}
		return p.parts[id], nil
	}
	if len(key) > 0 && p.opts.Murmur2 {
		return p.parts[murmur2Partition(key, partitions)], nil
	}
	if len(key) > 0 {
		return p.parts[protocol.Route(key, partitions)], nil
	}
	if p.spread != nil {
		return p.balance(size), nil
	}
	return p.sessions[0].nextPartition(), nil
}

// sendDelayed sends, in order, the messages that were accepted while failures were being reported. Those whose context
// has ended fail too. Nothing waits for these new failures to be reported, or a steady stream of them would block all
// sending.
func (p *Producer) sendDelayed() {
	for n := p.delayed.Len(); n > 0; n-- {
		d := p.delayed.Take()
		if err := cmp.Or(d.ctx.Err(), d.part.session.endErr); err != nil {
			d.part.session.complete(d.part, &d.sender, Result{}, fmt.Errorf("publish to %q: %w before it was sent", p.topic.Name, err))
			continue
		}
		p.delayed.Push(d)
	}
	p.failing = false
	for p.delayed.Len() > 0 {
		d := p.delayed.Take()
		d.part.session.accept(d.part, &d.outgoing)
	}
}

// unlock unlocks and delivers what finished, and what fails because of that. Sessions take turns at this, so that no two functions given to
// SendFunc run at once. spare is memory to use for the next completions; it returns memory for the same purpose.
func (p *Producer) unlock(spare []completion) []completion {
	if len(p.finished) > 0 {
		for p.calling > 0 {
			p.idle.Wait()
		}
	}
	for len(p.finished) > 0 {
		done := p.finished
		p.finished, p.untold = spare[:0], false
		for i := range done {
			p.calling += done[i].count()
		}
		p.places = p.calling
		p.calls++
		p.mu.Unlock()
		for i := range done {
			done[i].deliver()
		}
		clear(done)
		spare = done
		p.mu.Lock()
		p.told()
		failed := p.failing && !p.untold // another session may have added a failure meanwhile
		if failed {
			p.sendDelayed()
		}
		if p.count == 0 || failed { // for Flush, or for all; senders that only need capacity were woken earlier
			p.broadcast()
		}
	}
	p.mu.Unlock()
	return spare
}

// wait releases the lock until a response arrives or the session ends.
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

// Flush waits until no message is in flight and all SendFunc callbacks have returned. Messages that other goroutines
// send meanwhile extend the wait. Calling it from a callback deadlocks.
//
// It returns an error if messages of SendAsync have failed since the last Flush and their errors were not read from
// their Futures. errors.Is matches the cause of one of them.
func (p *Producer) Flush(ctx context.Context) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	before := p.unheard // another Flush may return first and replace p.unheard
	for p.count+p.calling > 0 {
		if err := p.wait(ctx); err != nil {
			return fmt.Errorf("flush %q: %d messages are still in flight: %w", p.topic.Name, p.count+p.calling, link.WithLastError(err, p.trouble()))
		}
	}
	now := p.unheard
	p.unheard = new(unheard)
	if err := cmp.Or(before.err(), now.err()); err != nil {
		return fmt.Errorf("flush %q: %w", p.topic.Name, err)
	}
	return nil
}

// Close rejects new messages, waits for those in flight until ctx ends, and closes the connection. Messages that are
// still in flight then fail with ErrClosed, but may have been stored. It returns the error of Flush.
func (p *Producer) Close(ctx context.Context) error {
	p.mu.Lock()
	p.closed = true
	p.broadcast()
	p.mu.Unlock()
	err := p.Flush(ctx)
	p.mu.Lock()
	p.stop(nil)
	p.mu.Unlock()
	for _, s := range p.sessions { // none is added after closed is set
		<-s.done
	}
	return err
}

// stop refuses further messages and ends every session, because of err unless that is nil. The caller holds the lock.
func (p *Producer) stop(err error) {
	p.closed, p.err = true, cmp.Or(p.err, err)
	if p.spread != nil {
		p.spread.stopFollowing()
	}
	for _, s := range p.sessions {
		s.cancel()
	}
	p.broadcast()
}

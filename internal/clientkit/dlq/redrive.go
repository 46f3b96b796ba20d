package dlq

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// redriveSettings give a dead letter the most attempts possible, and return a NACKed one soon.
	redriveSettings = `{"max_attempts":65535,"retry":[1000]}`
	// window bounds the unacknowledged dead letters, and so the duplicates after a run is killed.
	window      = 256
	windowBytes = 32 << 20
	// maxSkipped is how many dead letters a run can leave before the group reaches ledger.Options.MaxOpen and gets no
	// more.
	maxSkipped   = 131072 - window
	closeTimeout = 5 * time.Second
	// confirmInterval is how often a run asks the broker about ACKs that got no response.
	confirmInterval = 250 * time.Millisecond
)

// ErrUnconfirmed wraps the failure to leave RedriveGroup in order. Another run may then republish some dead letters
// again.
var ErrUnconfirmed = errors.New("the redrive did not end cleanly")

// Redrive republishes dead letters to their source topics, oldest first. See partitioner for the partitions.
type Redrive struct {
	// Topic is the dead-letter topic.
	Topic string
	// Match selects the dead letters, and Limit bounds their number unless it is 0.
	Match func(*Letter) bool
	Limit uint64
	// AllGroups gives the messages to every group of their topics, and not only to the one that failed them.
	AllGroups bool
	// Warnings may be nil.
	Warnings *Warnings
	// Backlog returns the topic's last sequence, and how many dead letters RedriveGroup has not finished.
	Backlog func(context.Context) (last, open uint64, err error)
	// Timeout bounds each request and the wait for the next dead letter. PublishTimeout is
	// client.ProducerOptions.DeliveryTimeout.
	Timeout, PublishTimeout time.Duration
}

// Result counts the dead letters of one run.
type Result struct {
	Redriven uint64
	Left     uint64 // not selected, hidden from the user, or beyond the limit
	Failed   uint64
	// Unknown counts the failed dead letters that timed out and may have been republished anyway.
	Unknown uint64
	// FirstFailure is the cause of the first failed dead letter.
	FirstFailure error
}

// stage is how far a dead letter has come in a run.
type stage uint8

const (
	stageLeft   stage = iota + 1 // for another run
	stageSent                    // its message is being published
	stageStored                  // its message is stored
	stageDone                    // and the dead letter is acknowledged
)

type target struct {
	topic     string
	partition uint16
}

// run is the state of Redrive.Run.
type run struct {
	*Redrive
	origins    Origins
	producers  map[target]*client.Producer
	last, open uint64 // from Backlog, at the start
	selected   uint64
	order      sequencer

	pending  sync.WaitGroup // publishes and acknowledgements in flight, which use the fields below
	mu       sync.Mutex
	seen     map[uint64]stage   // by sequence; a dead letter can be delivered more than once
	unacked  int                // dead letters at stageStored
	ackQueue []*client.Message  // those whose ACKs are yet to be sent
	failed   map[sourceKey]bool // keys whose later dead letters must not overtake a failed one
	result   Result
}

// Run redrives the selected dead letters that the topic has now.
func (d *Redrive) Run(ctx context.Context, dial func(context.Context) (*client.Client, error)) (Result, error) {
	last, open, err := d.Backlog(ctx)
	if err != nil || open == 0 {
		return Result{}, err
	}
	c, err := dial(ctx)
	if err != nil {
		return Result{}, err
	}
	defer c.Close()
	return d.newRun(c).redrive(ctx, last, open)
}

func (r *run) redrive(ctx context.Context, last, open uint64) (Result, error) {
	r.last, r.open = last, open
	again, err := r.consume(ctx)
	for again && err == nil {
		if err = r.order.awaitRetries(ctx); err == nil {
			again, err = r.consume(ctx)
		}
	}
	r.countLeft()
	return r.result, err
}

func (d *Redrive) newRun(c *client.Client) *run {
	origins := Origins{Client: c, AllGroups: d.AllGroups}
	return &run{
		Redrive: d, origins: origins, producers: map[target]*client.Producer{},
		seen: map[uint64]stage{}, failed: map[sourceKey]bool{},
	}
}

func (r *run) atLimit() bool { return r.Limit > 0 && r.selected >= r.Limit }

func (r *run) countLeft() {
	if r.atLimit() { // the rest was never delivered
		r.result.Left = r.open - min(r.open, r.result.Redriven+r.result.Failed)
		return
	}
	for _, s := range r.seen {
		if s == stageLeft {
			r.result.Left++
		}
	}
}

// consume is one membership in RedriveGroup. again says that it ended at a gap; see sequencer.
func (r *run) consume(ctx context.Context) (again bool, err error) {
	joining, cancel := context.WithTimeout(ctx, r.Timeout)
	defer cancel()
	if err := r.order.refresh(joining, r.origins.Client, r.Topic); err != nil {
		return false, err
	}
	if r.order.gaveUp() {
		r.Warnings.warn("the broker does not deliver dead letter %d in its turn, so the rest is redriven in any order",
			r.order.next)
	}
	k, err := r.origins.Client.NewConsumer(joining, r.Topic, protocol.RedriveGroup, client.ConsumerOptions{
		GroupSettings: []byte(redriveSettings), CreditCount: window, CreditBytes: windowBytes,
	})
	if err != nil {
		return false, err
	}
	err = r.takeAll(ctx, k)
	if again = errors.Is(err, errOutOfOrder); again {
		err = nil
	}
	ctx = context.WithoutCancel(ctx)
	if late := r.settle(ctx, k); err == nil {
		err = late
	}
	if errors.Is(err, ErrSilence) {
		err = r.explainSilence(ctx)
	}
	ctx, cancel = context.WithTimeout(ctx, min(closeTimeout, r.Timeout))
	defer cancel()
	for _, p := range r.producers {
		err = errors.Join(err, p.Close(ctx))
	}
	clear(r.producers)
	// Close also reports lost ACKs that settle has found to be committed.
	if closing := k.Close(ctx); closing != nil && r.unacked > 0 {
		err = errors.Join(err, fmt.Errorf("%w: %w", ErrUnconfirmed, closing))
	}
	return again, err
}

// settle waits until every republished dead letter is acknowledged, or the next run would duplicate it.
func (r *run) settle(ctx context.Context, k *client.Consumer) error {
	for r.pending.Wait(); r.unacked > 0; r.pending.Wait() {
		if err := r.recoverAck(ctx, k); err != nil {
			return err
		}
	}
	return nil
}

// recoverAck returns when it has repeated or confirmed a failed ACK. If the ACK was lost, its dead letter is delivered
// again. If only the response was lost, nothing is delivered, so the broker has to be asked.
func (r *run) recoverAck(ctx context.Context, k *client.Consumer) error {
	ctx, cancel := context.WithTimeout(ctx, r.Timeout)
	defer cancel()
	poll := time.NewTicker(confirmInterval)
	defer poll.Stop()
	for {
		select {
		case m, ok := <-k.Messages():
			if !ok {
				return k.Err()
			}
			if r.ackAgain(ctx, m) {
				return nil
			}
			leave(m)
		case <-poll.C:
			// A failed request is repeated at the next tick.
			if now, err := fetchStore(ctx, r.origins.Client, r.Topic); err == nil && r.confirmAcks(now) {
				return nil
			}
		case <-ctx.Done():
			return ErrSilence
		}
	}
}

// confirmAcks finishes the dead letters whose ACKs the broker has committed, and reports whether there were any.
func (r *run) confirmAcks(now *Store) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	before := r.unacked
	for sequence, s := range r.seen {
		if s == stageStored && now.redriven(sequence) {
			r.seen[sequence] = stageDone
			r.unacked--
		}
	}
	return r.unacked < before
}

// explainSilence returns nil if the dead letters that never arrived were redriven by another run.
func (r *run) explainSilence(ctx context.Context) error {
	left := uint64(len(r.seen)) - r.result.Redriven
	last, open, err := r.Backlog(ctx)
	switch {
	case err == nil && open <= left+last-r.last:
		return nil
	case left >= maxSkipped:
		return Refusal(fmt.Sprintf("the filters skipped %d dead letters, the limit for one run: redrive earlier ones first, "+
			"remove the filters, or use 'mortarmq dlq export %s'", left, strings.TrimPrefix(r.Topic, protocol.DLQPrefix)))
	}
	return ErrSilence
}

func (r *run) take(ctx context.Context, m *client.Message) error {
	if r.ackAgain(ctx, m) {
		return Skip
	}
	if m.Sequence > r.last || r.stageOf(m) != 0 {
		leave(m)
		return Skip
	}
	if err := r.checkOrder(ctx, m.Sequence); err != nil {
		leave(m)
		return err
	}
	l, err := Decode(m.Topic, client.StoredMessage{Sequence: m.Sequence, Key: m.Key, Value: m.Value, Properties: m.Properties(), ProducerSeq: m.ProducerSeq})
	if err != nil {
		return err
	}
	if r.Match(l) {
		r.setStage(m, stageSent)
		r.selected++
		if err := r.republish(ctx, m, l); err != nil {
			return err
		}
	} else {
		r.setStage(m, stageLeft)
		r.Warnings.Skipped(l)
		leave(m)
	}
	if r.isComplete() {
		return Stop
	}
	return nil
}

func (r *run) stageOf(m *client.Message) stage {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.seen[m.Sequence]
}

func (r *run) setStage(m *client.Message, s stage) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.seen[m.Sequence] = s
}

// leave returns a dead letter to the group. If its delivery has ended, it comes again anyway.
func leave(m *client.Message) { _ = m.Nack(protocol.NackRetryLater) }

// republish sends a dead letter's message, and acknowledges the letter once that is stored.
func (r *run) republish(ctx context.Context, m *client.Message, l *Letter) error {
	p, err := r.producer(ctx, l)
	if errors.Is(err, context.Canceled) {
		return err
	}
	if err != nil {
		r.fail(m, l, err)
		return nil
	}
	onlyGroup := r.origins.targetOf(l)
	done := func(_ client.Result, err error) {
		defer r.pending.Done()
		if onlyGroup != "" && errors.Is(err, client.ErrInvalidProperties) {
			err = fmt.Errorf("dead letter %d has no room for the header that names its group: "+
				"redrive it to all groups, or export it and publish a smaller message: %w", m.Sequence, err)
		}
		if err != nil {
			r.fail(m, l, err)
			return
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		r.seen[m.Sequence] = stageStored
		r.result.Redriven++
		r.unacked++
		r.queueAck(ctx, m)
	}
	r.pending.Add(1) // until done is called, which PublishTimeout bounds
	if err := p.SendFunc(ctx, l.record(onlyGroup), done); err != nil {
		done(client.Result{}, err)
	}
	return nil
}

// ackAgain acknowledges a dead letter that was redelivered although its message is stored. It reports false for any
// other letter.
func (r *run) ackAgain(ctx context.Context, m *client.Message) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.seen[m.Sequence] < stageStored {
		return false
	}
	r.queueAck(ctx, m)
	return true
}

// queueAck has a dead letter acknowledged at once, with any others that are queued by then. No batch waits for an
// earlier one. The caller holds r.mu.
func (r *run) queueAck(ctx context.Context, m *client.Message) {
	r.ackQueue = append(r.ackQueue, m)
	if len(r.ackQueue) == 1 {
		r.pending.Go(func() { r.ackQueued(ctx) })
	}
}

// ackQueued acknowledges the queued dead letters. If that fails, settle finds out which ACKs were committed.
func (r *run) ackQueued(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), r.Timeout)
	defer cancel()
	r.mu.Lock()
	letters := r.ackQueue
	r.ackQueue = nil
	r.mu.Unlock()

	var acks client.AckBatch
	acks.Ack(letters...)
	if acks.Wait(ctx) != nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, m := range letters {
		if r.seen[m.Sequence] == stageStored {
			r.seen[m.Sequence] = stageDone
			r.unacked--
		}
	}
}

func (r *run) keyFailed(l *Letter) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(l.Key) > 0 && r.failed[l.sourceKey()]
}

func (r *run) fail(m *client.Message, l *Letter, err error) {
	leave(m)
	r.mu.Lock()
	defer r.mu.Unlock()
	if !errors.As(err, new(Refusal)) { // such as a dead letter of a deleted topic, which precedes nothing in the new one
		r.failed[l.sourceKey()] = true
	}
	if errors.Is(err, client.ErrDeliveryTimeout) {
		r.result.Unknown++
	}
	r.result.Failed++
	if r.result.FirstFailure == nil {
		r.result.FirstFailure = err
	}
}

func (r *run) producer(ctx context.Context, l *Letter) (*client.Producer, error) {
	ctx, cancel := context.WithTimeout(ctx, r.Timeout)
	defer cancel()
	if err := r.origins.Check(ctx, l); err != nil {
		return nil, err
	}
	if r.keyFailed(l) {
		return nil, errKeyFailed
	}
	r.Warnings.Selected(ctx, &r.origins, l)
	partition, _ := r.origins.place(l)
	to := target{string(l.Envelope.Topic), partition}
	if p := r.producers[to]; p != nil {
		return p, nil
	}
	p, err := r.origins.Client.NewProducer(ctx, to.topic, client.ProducerOptions{
		Durability:      protocol.DurabilityQuorum,
		DeliveryTimeout: r.PublishTimeout,
		Route:           func([]byte, uint16) uint16 { return to.partition },
	})
	if err == nil {
		r.producers[to] = p
	}
	return p, err
}

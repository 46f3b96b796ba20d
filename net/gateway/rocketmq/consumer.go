package rocketmq

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/net/gateway"
)

const (
	// maxReceipts and maxReceiptBytes bound a consumer's unfinished deliveries.
	maxReceipts     = 4096
	maxReceiptBytes = 16 << 20
	// maxTagsAge is how long a group's tags are taken to be unchanged.
	maxTagsAge = time.Second
	// pushPrefix starts the id of a push consumer, so that any node can tell its receipts from a simple consumer's.
	pushPrefix = "push"
)

// errDisconnected ends the session of a push consumer whose client has gone without notice.
var errDisconnected = errors.New("the client's connection has ended")

// consumer is one client's membership in a consumer group. Its receipt handles start with its id and a dot.
type consumer struct {
	gateway.Worker // its receipts are labelled with the attempt id of their receive

	id      string
	unwatch func() bool // stops watching a push consumer's connection

	undelivered undelivered

	mu        sync.Mutex
	tags      []string  // the last that were found to be the group's
	tagsAt    time.Time // when
	attemptID string    // of the last receive with messages
}

func newConsumer(s *gateway.Session[*consumer], member *client.Consumer, tags []string, n *counters) *consumer {
	k := &consumer{Worker: gateway.Worker{Key: s.Key, Consumer: member}, id: rand.Text(), tags: tags, tagsAt: time.Now()}
	if k.pushes() {
		k.id = pushPrefix + k.id
	}
	expired := client.NackOptions{Error: "not acknowledged within the invisible duration", Lost: true}
	k.Receipts = gateway.NewReceipts[*client.Message](k.id+".", expired, s.Account, &n.receipts)
	return k
}

func consumerID(handle string) string {
	id, _, _ := strings.Cut(handle, ".")
	return id
}

// pushes reports whether the deliveries last as long as the client's connection, which is what push consumers ask for.
func (k *consumer) pushes() bool { return k.Key.Conn != nil }

// checkTags returns an error unless tags are the group's.
func (k *consumer) checkTags(ctx context.Context, c *client.Client, tags []string) error {
	k.mu.Lock()
	known, recent := slices.Equal(k.tags, tags), time.Since(k.tagsAt) < maxTagsAge
	k.mu.Unlock()
	if known && recent {
		return nil
	}
	sub := subscription{k.Key.Topic, k.Key.Group}
	for limit := maxTagsAge; ; limit *= 2 { // a lookup reports a full port only when its time is up
		brief, cancel := context.WithTimeout(ctx, limit)
		_, err := sub.settingsFor(brief, c, tags)
		cancel()
		if err == nil || (known && errors.Is(err, client.ErrBackpressure)) {
			break // the lookup needs a connection, and a full client port must not stop a member
		}
		if !errors.Is(err, context.DeadlineExceeded) || ctx.Err() != nil {
			return err
		}
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.tags, k.tagsAt = tags, time.Now()
	return nil
}

// capacity returns how many more receipts there may be.
func (k *consumer) capacity() int {
	if k.Receipts.Len() >= maxReceipts {
		k.dropUseless()
	}
	return maxReceipts - k.Receipts.Len()
}

// dropUseless ends the receipts whose deliveries did not survive a failover.
func (k *consumer) dropUseless() {
	k.Receipts.TakeAll(func(m *client.Message, _ string) bool { return !m.Active() })
}

// issue returns a receipt handle for m. Unless it is taken within the invisible time, the attempt has failed.
func (k *consumer) issue(m *client.Message, invisible time.Duration, attemptID string) string {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.attemptID = attemptID
	return k.Receipts.Issue(m, invisible, attemptID)
}

// takeBackLost returns the messages of the last receive if attemptID repeats it. A push consumer does that when it has
// missed the response, and would never finish them.
func (k *consumer) takeBackLost(attemptID string) {
	k.mu.Lock()
	repeated := attemptID != "" && attemptID == k.attemptID
	k.mu.Unlock()
	if repeated {
		k.undelivered.fail(k.Receipts.TakeAll(func(_ *client.Message, id string) bool { return id == attemptID }))
	}
}

// leave leaves the group, which returns the unfinished messages without using up an attempt. If the client has gone,
// they fail first, so that the broker isolates a message that keeps killing its consumers.
func (k *consumer) leave(cause error) {
	if k.pushes() {
		k.unwatch()
	}
	if errors.Is(cause, errDisconnected) {
		k.Consumer.Limit(0)
		for _, m := range k.Receipts.TakeAll(func(*client.Message, string) bool { return true }) {
			_ = m.NackWith(client.NackOptions{Lost: true}) // if the delivery has ended, the broker redelivers it
		}
	}
	k.Close()
}

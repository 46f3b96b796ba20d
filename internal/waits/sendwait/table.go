// Package sendwait times messages between the engine's delivery to a listener and the listener's write to the socket.
// The delivery histograms end at the former, so "mortarmq latency" adds these times to them.
package sendwait

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/internal/waits"
)

// Reason is why a listener has not yet sent messages that are ready.
type Reason uint8

const (
	Batching         Reason = iota // the response waits for more messages
	Connection                     // the socket takes no more
	Quota                          // the user is over its consume quota
	Memory                         // the budget for responses is full
	Acknowledgements               // the response also confirms acknowledgements, which are being committed
	FollowerLag                    // a follower waits to catch up in another partition of the response
	Reasons                        // the number of reasons
)

// Kind returns the reason's name in a report.
func (r Reason) Kind() waits.Kind {
	return [Reasons]waits.Kind{
		"batching", stat.CauseConnection.Wait, waits.ConsumeQuota, waits.Memory, "acknowledgements", "follower_lag",
	}[r]
}

const (
	// minWait is the shortest time that is recorded. An ordinary write takes less.
	minWait = time.Millisecond
	// maxSubjects bounds a Table. Beyond it, subjects with long waits displace those with short ones.
	maxSubjects = 256
	// keepFor is how long a Table outlasts a measurement, whose last reading may be late.
	keepFor = 10 * time.Second
)

// Consumer identifies the receiver of a response.
type Consumer struct {
	User, Client string
	// Setting has the parameters with which the consumer asks for Batching, as its own protocol names them.
	Setting string
}

func (c Consumer) subject(reason Reason, topic string) subject {
	s := subject{Subject: waits.Subject{Kind: reason.Kind(), Topic: topic, User: c.User, Name: c.Client}}
	if reason == Batching {
		s.setting = c.Setting
	}
	return s
}

type subject struct {
	waits.Subject
	setting string
}

// SendCount describes the waits of one client for one reason. Without a topic, it counts the times that a connection's
// output waited, and otherwise messages.
type SendCount struct {
	waits.Subject
	Setting string            `json:"setting,omitempty" doc:"With batching: the consumer's parameters that ask for it"`
	Ended   stat.Distribution `json:"ended" doc:"The waits that have ended"`

	Sightings   uint64 `json:"sightings,omitempty" doc:"How often a wait was seen in progress"`
	UnsentUs    int64  `json:"unsent_us,omitempty" doc:"How long the one that was seen last had lasted"`
	UnsentCount uint64 `json:"unsent_count,omitempty" doc:"The messages in that wait"`
}

type entry struct {
	ended                  stat.Histogram
	sightings, unsentCount uint64
	unsent, longest        time.Duration
}

// Table collects the waits of a node while somebody measures its latency. Any goroutine may use it. The zero value is
// idle, and a nil Table always is.
type Table struct {
	active atomic.Bool

	mu      sync.Mutex
	until   time.Time
	entries map[subject]*entry
}

// Watch keeps the table active for at least d.
func (t *Table) Watch(d time.Duration) {
	if t == nil || d <= 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if until := time.Now().Add(d + keepFor); until.After(t.until) {
		t.until = until
	}
	if !t.active.Swap(true) {
		t.entries = map[subject]*entry{}
		time.AfterFunc(d+keepFor, t.expire)
	}
}

func (t *Table) expire() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if left := time.Until(t.until); left > 0 {
		time.AfterFunc(left, t.expire)
		return
	}
	t.entries = nil
	t.active.Store(false)
}

// Active reports whether the table records waits.
func (t *Table) Active() bool { return t != nil && t.active.Load() }

// Add records a wait of count messages that has ended.
func (t *Table) Add(c Consumer, reason Reason, topic string, waited time.Duration, count uint32) {
	t.update(c.subject(reason, topic), waited, func(e *entry) { e.ended.Add(waited, count) })
}

// AddUnsent records a wait that is still in progress, and may outlast the measurement.
func (t *Table) AddUnsent(c Consumer, reason Reason, topic string, waited time.Duration, count uint32) {
	t.update(c.subject(reason, topic), waited, func(e *entry) {
		e.sightings++
		e.unsent, e.unsentCount = waited, uint64(count)
	})
}

func (t *Table) update(s subject, waited time.Duration, change func(*entry)) {
	if waited < minWait || !t.Active() {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.entries[s]
	if e == nil {
		if t.entries == nil || (len(t.entries) == maxSubjects && !t.evictShorterThan(waited)) {
			return
		}
		e = new(entry)
		t.entries[s] = e
	}
	e.longest = max(e.longest, waited)
	change(e)
}

// evictShorterThan removes an entry whose waits were all below half of d, and reports whether it found one. It looks at
// only a few, so that a crowd of clients costs little.
func (t *Table) evictShorterThan(d time.Duration) bool {
	const candidates = 8
	seen := 0
	for s, e := range t.entries {
		if e.longest < d/2 {
			delete(t.entries, s)
			return true
		}
		if seen++; seen == candidates {
			break
		}
	}
	return false
}

// Counts returns the waits since the table became active, in no order.
func (t *Table) Counts() (list []SendCount) {
	if !t.Active() {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for s, e := range t.entries {
		list = append(list, SendCount{
			Subject: s.Subject, Setting: s.setting, Ended: e.ended.Load(),
			Sightings: e.sightings, UnsentUs: e.unsent.Microseconds(), UnsentCount: e.unsentCount,
		})
	}
	return list
}

// Longest returns the longest wait, ended or not.
func (c *SendCount) Longest() time.Duration {
	return max(c.Ended.Quantile(1), time.Duration(c.UnsentUs)*time.Microsecond)
}

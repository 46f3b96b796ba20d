//go:build interop

package kafka

import (
	"fmt"
	"maps"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// place is a partition of a topic.
type place struct {
	topic     string
	partition int32
}

// readers are an application's two groups, named for their protocols.
var readers = []string{"classic", "consumer"}

// newPrefix begins the values that are written after a restore.
const newPrefix = "new-"

// ledger checks what an application is told. The nth record of a partition has the value n, so one that is lost, stored
// twice or reordered shows as a value that differs from its offset. Consumers may repeat, but not skip.
type ledger struct {
	c *oneCluster

	mu           sync.Mutex
	acknowledged map[place]int64
	consumed     map[string]map[place]int64
	// fresh has the new values that each group has read. It is nil until a secondary is restored.
	fresh map[string]map[string]bool
}

func newLedger(c *oneCluster) *ledger {
	l := &ledger{c: c, acknowledged: map[place]int64{}, consumed: map[string]map[place]int64{}}
	for _, group := range readers {
		l.consumed[group] = map[place]int64{}
	}
	return l
}

func (l *ledger) acknowledge(p place, offset int64, value string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if next := l.acknowledged[p]; offset != next || value != strconv.FormatInt(next, 10) {
		l.c.fail(fmt.Errorf("%v: value %s was acknowledged at offset %d, want %d", p, value, offset, next))
	}
	l.acknowledged[p]++
}

func (l *ledger) acknowledgedIn(p place) int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.acknowledged[p]
}

func (l *ledger) read(group string, p place, offset int64, value string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch next := l.consumed[group][p]; {
	case l.fresh != nil && strings.HasPrefix(value, newPrefix):
		if l.fresh[group] == nil {
			l.fresh[group] = map[string]bool{}
		}
		l.fresh[group][value] = true
	case l.consumed[group] == nil: // a group that starts after the restore
	case offset > next || value != strconv.FormatInt(offset, 10):
		l.c.fail(fmt.Errorf("%v: group %s got value %s at offset %d, and had read up to %d", p, group, value, offset, next))
	default:
		l.consumed[group][p] = max(next, offset+1)
	}
}

// awaitProgress waits until records that are sent from now on are acknowledged in some partitions, and consumed in some.
func (l *ledger) awaitProgress(when string, produced, consumed []place) {
	l.c.t.Helper()
	const beyondInFlight = 21 // more than a producer leaves unacknowledged
	began := time.Now()
	l.mu.Lock()
	was := maps.Clone(l.acknowledged)
	l.mu.Unlock()
	l.c.await("the application makes progress "+when, func() error {
		for _, p := range produced {
			if now := l.acknowledgedIn(p); now < was[p]+beyondInFlight {
				return fmt.Errorf("%v: %d records are acknowledged, and %d were before", p, now, was[p])
			}
		}
		return l.lagging(consumed, func(p place) int64 { return was[p] + beyondInFlight })
	})
	l.c.t.Logf("progress %s took %v", when, time.Since(began).Round(time.Millisecond))
}

func (l *ledger) awaitConsumed(places []place) {
	l.c.t.Helper()
	l.c.await("both groups have read everything", func() error {
		return l.lagging(places, func(p place) int64 { return l.acknowledged[p] })
	})
}

// lagging returns an error unless both groups have read up to an offset. It calls that under the lock.
func (l *ledger) lagging(places []place, offset func(place) int64) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, p := range places {
		for _, group := range readers {
			if got := l.consumed[group][p]; got < offset(p) {
				return fmt.Errorf("%v: group %s has read %d records of %d", p, group, got, offset(p))
			}
		}
	}
	return nil
}

// verifyLogs reads every acknowledged record of some partitions with a new client.
func (l *ledger) verifyLogs(bootstrap string, places []place) {
	l.c.t.Helper()
	from, want, next := map[string]map[int32]kgo.Offset{}, map[place]int64{}, map[place]int64{}
	for _, p := range places {
		if from[p.topic] == nil {
			from[p.topic] = map[int32]kgo.Offset{}
		}
		from[p.topic][p.partition], want[p] = kgo.NewOffset().AtStart(), l.acknowledgedIn(p)
	}
	reader := l.c.client(bootstrap, appToken, kgo.ConsumePartitions(from), kgo.FetchMaxWait(500*time.Millisecond))
	defer reader.Close()
	for len(want) > 0 {
		reader.PollFetches(l.c.ctx).EachRecord(func(r *kgo.Record) {
			p := place{r.Topic, r.Partition}
			if r.Offset != next[p] || string(r.Value) != strconv.FormatInt(r.Offset, 10) {
				l.c.t.Fatalf("%v has value %s at offset %d, want %d", p, r.Value, r.Offset, next[p])
			}
			if next[p]++; next[p] >= want[p] {
				delete(want, p)
			}
		})
		if err := l.c.ctx.Err(); err != nil {
			l.c.t.Fatalf("read up to %v, want %v: %v", next, want, err)
		}
	}
}

func (l *ledger) expectRestore() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.fresh = map[string]map[string]bool{}
}

// awaitNew waits until each group has read every value that was written after the restore.
func (l *ledger) awaitNew(count int, groups []string) {
	l.c.t.Helper()
	l.c.await("every group has read the new messages", func() error {
		l.mu.Lock()
		defer l.mu.Unlock()
		for _, group := range groups {
			if got := len(l.fresh[group]); got != count {
				return fmt.Errorf("group %s has read %d of %d", group, got, count)
			}
		}
		return nil
	})
}

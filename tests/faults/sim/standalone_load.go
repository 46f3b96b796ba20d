package sim

import (
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// stampError allows for the time that a request takes, and for rounding.
	stampError = 100 * time.Millisecond
	// deferredLateness and spanLateness are how soon after a clock event a due message must arrive.
	deferredLateness, spanLateness = 3 * time.Second, 12 * time.Second
	// longestStandaloneLimit bounds delays and the retention time.
	longestStandaloneLimit = 7 * 24 * time.Hour
)

// standaloneLoad publishes to a standalone broker, and checks timestamps, retention and delays.
type standaloneLoad struct {
	w *world
	h *host
	// wantError is how far the broker's time must be ahead of true time.
	wantError time.Duration
	// newestStamp is the latest time at which a message was published, by the broker's time.
	newestStamp time.Duration

	freshTopic, jobTopic uint16
	retention            time.Duration
	// published has the true time of each message of freshTopic, and jobs the messages of jobTopic, in sequence order.
	published []time.Duration
	jobs      []delayedJob
}

// delayedJob is due between earliest and latest, by the broker's time. They differ only after a wrong step.
type delayedJob struct {
	earliest, latest time.Duration
	delivered        bool
}

func (l *standaloneLoad) brokerTime() time.Duration { return l.w.now + l.wantError }

// call sends a request on a new connection, and waits until it has succeeded.
func (l *standaloneLoad) call(what string, send func(c *session, done func(error))) {
	w := l.w
	if w.failed != "" {
		return
	}
	c, succeeded := w.dial(l.h), false
	defer c.close()
	send(c, func(err error) {
		succeeded = err == nil
		if err != nil {
			w.fail("%s: %v", what, err)
		}
	})
	w.run(w.now+time.Second, func() bool { return succeeded })
	if !succeeded {
		w.fail("%s gets no response", what)
	}
}

func (l *standaloneLoad) begin() {
	w := l.w
	w.run(w.now+time.Second, nil) // until the feature level is committed
	l.retention, l.newestStamp = time.Minute+w.drawLength(longestStandaloneLimit), l.brokerTime()
	l.freshTopic, l.jobTopic = l.declare("fresh"), l.declare("jobs")
	g := newGroup(w, "workers", l.jobTopic, false)
	g.check = l.received
	g.join(newRecord(w))
	w.run(w.now+time.Second, nil)
}

func (l *standaloneLoad) declare(topic string) uint16 {
	d := protocol.Declare{
		Topic: []byte(topic), Partitions: 1, Flags: protocol.DeclareFlagSettings,
		Settings: fmt.Appendf(nil, `{"retention_ms":%d}`, l.retention.Milliseconds()),
	}
	var result protocol.DeclareResult
	l.call("DECLARE", func(c *session, done func(error)) {
		c.ask(protocol.OpDeclare, d.AppendFrame(nil), func(b []byte, err error) {
			if err == nil {
				err = result.Decode(b)
			}
			done(err)
		})
	})
	return result.TopicID
}

func (l *standaloneLoad) publish(p protocol.Pub) {
	p.Value = []byte("x")
	l.call("PUB", func(c *session, done func(error)) {
		c.publish(p, func(_ protocol.PubResult, err error) { done(err) })
	})
}

// probe publishes a fresh message and a delayed one, lets the broker run, and checks all messages.
func (l *standaloneLoad) probe() {
	w := l.w
	l.newestStamp = max(l.newestStamp, l.brokerTime()) // timestamps never decrease
	l.published = append(l.published, w.now)
	l.publish(protocol.Pub{TopicID: l.freshTopic})
	delay := w.drawLength(longestStandaloneLimit)
	l.jobs = append(l.jobs, delayedJob{earliest: min(l.brokerTime(), w.now) + delay, latest: l.newestStamp + delay})
	l.publish(protocol.Pub{TopicID: l.jobTopic, Flags: protocol.PubFlagDelay, DelayMs: uint32(delay.Milliseconds())})

	l.awaitDueJobs()
	kept := l.fetchFresh()
	if removed := len(l.published) - len(kept); removed > 0 {
		if age := w.now - l.published[removed-1]; age < l.retention-stampError {
			w.fail("message %d was removed at the age of %v, under a retention of %v", removed, age, l.retention)
		}
	}
	if len(kept) > 0 {
		m := &kept[len(kept)-1]
		if off := time.Duration(m.StoredAtMs-epochMs)*time.Millisecond - l.newestStamp; off.Abs() > stampError {
			w.fail("message %d is stamped %v from the expected time", m.Sequence, off)
		}
	}
}

func (l *standaloneLoad) received(m *protocol.Msg) {
	job := &l.jobs[m.Sequence-1]
	if early := job.earliest - l.brokerTime(); early > stampError && !job.delivered {
		l.w.fail("delayed message %d is delivered %v early", m.Sequence, early)
	}
	job.delivered = true
}

// awaitDueJobs checks that the messages which are due now arrive soon.
func (l *standaloneLoad) awaitDueJobs() {
	w, now, lateness := l.w, l.brokerTime(), deferredLateness
	if w.tiny {
		lateness = spanLateness
	}
	w.run(w.now+lateness, nil)
	for i, job := range l.jobs {
		if job.latest <= now && !job.delivered {
			w.fail("delayed message %d is overdue by %v", i+1, l.brokerTime()-job.latest)
		}
	}
}

// fetchFresh returns the messages that freshTopic still has.
func (l *standaloneLoad) fetchFresh() (kept []batch.Stored) {
	f := protocol.Fetch{
		TopicID: uint32(l.freshTopic), Incarnation: protocol.UnknownIncarnation, Position: 1, MaxBytes: 1 << 20,
	}
	for more := true; more && l.w.failed == ""; {
		l.call("FETCH", func(c *session, done func(error)) {
			c.fetchMessages(&f, nil, func(res *protocol.FetchResult, messages []batch.Stored, err error) {
				kept, f.Position, more = append(kept, messages...), res.Next, res.Next <= res.Last
				done(err)
			})
		})
	}
	return kept
}

// checkDrained checks that no step holds back a message once every delay and the retention time have passed.
func (l *standaloneLoad) checkDrained() {
	l.awaitDueJobs()
	if kept := l.fetchFresh(); len(kept) > 0 {
		l.w.fail("%d messages have outlasted their retention", len(kept))
	}
}

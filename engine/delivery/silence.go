package delivery

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
)

// A job can block the only thread of its worker, which then sends no heartbeats. A member with protocol.SubFlagSilent
// keeps its leases during such a job. The broker cannot tell a blocked member from a dead one, so a silent member gets
// no new jobs until it sends something again.

const (
	// defaultSilenceLimit is how long any member may send nothing. It equals group.SessionTimeout.
	defaultSilenceLimit = 10 * time.Second
	maxSilenceLimit     = protocol.MaxSilenceMs * time.Millisecond
	// silencePollInterval is how often the loop checks whether a silent member is back. It has to poll because
	// heartbeats do not pass through the loops.
	silencePollInterval = 250 * time.Millisecond
)

// ExtraSilence returns how much longer this member may stay silent than an ordinary member. Only the coordinator may
// call it.
func (sub *Subscription) ExtraSilence() time.Duration { return sub.extraSilence }

// extendSilenceLimit extends the time for which a member with SubFlagSilent may send nothing. The extension is the
// group's lease time, so that the session outlasts the lease of the member's last job. The total is at most
// maxSilenceLimit. The loops must be paused.
func (sub *Subscription) extendSilenceLimit(g *groupDelivery) {
	if !sub.MaySkipHeartbeats {
		return
	}
	sub.extraSilence = min(g.cursorOptions.Lease, maxSilenceLimit-defaultSilenceLimit)
	if c, ok := sub.Client.(port.SilenceAllower); ok {
		c.AllowSilence(defaultSilenceLimit + sub.extraSilence)
	}
}

// skipIfSilent reports whether a member of a work queue has been silent too long to get a job. If so, it removes the
// member from the wait list and sets a timer that queues the member again. The caller must hold con.mu.
func (con *consumer) skipIfSilent(d *Loop) bool {
	if !con.sub.MaySkipHeartbeats || d.leaseNow < con.sub.LastActiveAt()+defaultSilenceLimit {
		return false
	}
	con.workQueue.stopWaitingAndCheckReady(con)
	if !con.hasSilenceTimer {
		con.hasSilenceTimer = true
		d.workQueueTimers.Add(d.monotonicNow+silencePollInterval, con)
	}
	return true
}

// onTimer queues a member that skipIfSilent has skipped, so that it is checked again.
func (con *consumer) onTimer(d *Loop) {
	con.mu.Lock()
	defer con.mu.Unlock()
	con.hasSilenceTimer = false
	d.enqueueConsumer(con)
}

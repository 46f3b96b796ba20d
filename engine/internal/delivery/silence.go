package delivery

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/protocol"
)

// A job can block the only thread of its worker, which then sends no heartbeats. A member with protocol.SubFlagSilent
// keeps its leases through such a job. It may also have died, so it gets no new jobs until it is heard from.

const (
	// ordinarySilence is how long any member may send nothing: group.SessionTimeout.
	ordinarySilence = 10 * time.Second
	maxSilence      = protocol.MaxSilenceMs * time.Millisecond
	// silencePollInterval is how often a silent member is checked. Heartbeats do not pass through the loops.
	silencePollInterval = 250 * time.Millisecond
)

// ExtraSilence returns how much longer than other members this one may send nothing. Only the coordinator may call it.
func (sub *Subscription) ExtraSilence() time.Duration { return sub.extraSilence }

// allowSilence lets a member stay silent until the lease of the last job that it can have got expires. It needs a pause.
func (sub *Subscription) allowSilence(g *groupDelivery) {
	if !sub.Silent {
		return
	}
	sub.extraSilence = min(g.opts.Lease, maxSilence-ordinarySilence)
	if c, ok := sub.Client.(port.SilentClient); ok {
		c.AllowSilence(ordinarySilence + sub.extraSilence)
	}
}

// skipIfSilent reports whether a member of a work queue has been silent too long to get a job. It then leaves the wait
// list, and a timer queues it again. It needs con.mu.
func (con *consumer) skipIfSilent(d *Loop) bool {
	if !con.sub.Silent || d.leaseNow < con.sub.LastOp()+ordinarySilence {
		return false
	}
	con.workQueue.stopWaitingAndCheckReady(con)
	if !con.hasSilenceTimer {
		con.hasSilenceTimer = true
		d.queueTimers.add(d.monotonicNow+silencePollInterval, con)
	}
	return true
}

// onTimer queues a member that was silent.
func (con *consumer) onTimer(d *Loop) {
	con.mu.Lock()
	defer con.mu.Unlock()
	con.hasSilenceTimer = false
	d.enqueueConsumer(con)
}

package sim

import (
	"errors"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// plannedCancels ends a run with reminders. Its faults are over, so each cancellation has only one right outcome.
type plannedCancels struct{ *reminderLoad }

// run replaces the groups' members with a worker that never finishes a job.
func (p plannedCancels) run() {
	p.s.stopGroups()
	p.addGroup("renderers", true, `,"lease_ms":600000`, func(worker *consumer, m protocol.Msg, sent sending) {
		p.rules.received(worker, &m, sent)
	})
	p.cancelRunningAfterTransfer(p.s.groups[len(p.s.groups)-1])
	p.replaceAfterReset()
}

// cancelRunningAfterTransfer requires a refusal, although the worker does not reconnect to the new leader.
func (p plannedCancels) cancelRunningAfterTransfer(g *group) {
	r := p.rules.add(p.s.topic, 0)
	p.publishUntilConfirmed([]*reminder{r})
	if !p.await("a reminder starts", func() bool { return len(r.copies) > 0 && r.copies[0].receivedBy[g.name] }) {
		return
	}
	for _, worker := range g.members {
		worker.stopped = true // it keeps its connection, but opens no other
	}
	old := p.s.serving()
	successor := p.w.hosts[(slices.Index(p.w.hosts, old)+1)%len(p.w.hosts)]
	p.await("the leadership moves", func() bool {
		p.s.transferLeadership(successor)
		return p.s.serving() == successor
	})
	if err := p.cancelByID(r); !errors.Is(err, protocol.CodeMessageInFlight) {
		p.w.fail("cancelling reminder %d, which has been running since before a transfer, returns %v", r.index, err)
	}
}

// replaceAfterReset cancels and publishes again a delayed reminder that every group has skipped.
func (p plannedCancels) replaceAfterReset() {
	r := p.rules.add(p.s.topic, 0)
	r.delay = time.Hour
	p.publishUntilConfirmed([]*reminder{r})
	p.await("a reminder is stored", func() bool { return p.unconfirmed == 0 })
	for _, g := range p.s.groups {
		if err := p.call(protocol.OpDeclare, resetFrame(g, protocol.ResetLatest)); err != nil {
			p.w.fail("resetting group %s: %v", g.name, err)
		}
	}
	if err := p.cancelByID(r); err != nil {
		p.w.fail("cancelling reminder %d, which is due in an hour, returns %v", r.index, err)
	}
	p.publishUntilConfirmed([]*reminder{r})
	p.await("a cancelled reminder is replaced", func() bool { return len(r.copies) == 2 })
}

func (p plannedCancels) cancelByID(r *reminder) error {
	m := protocol.Cancel{TopicID: uint32(r.topic), Partition: r.partition, ID: r.id()}
	return p.call(protocol.OpCancel, m.AppendFrame(nil))
}

// call repeats a request until the leader has accepted it, or refused it permanently.
func (p plannedCancels) call(op protocol.Op, frame []byte) (outcome error) {
	decided := false
	done := func(_ []byte, err error, _ sending) {
		if err == nil || errors.Is(err, protocol.CodeMessageInFlight) || errors.Is(err, protocol.CodeMessageFinished) {
			decided, outcome = true, err
		}
	}
	p.await("the leader decides on "+op.String(), func() bool {
		if !decided {
			p.ask(op, frame, done)
		}
		return decided
	})
	return outcome
}

// await polls a condition for up to a minute, and fails the run unless it comes true.
func (p plannedCancels) await(what string, done func() bool) bool {
	for end := p.w.now + time.Minute; p.w.now < end && p.w.failed == ""; {
		if done() {
			return true
		}
		p.w.run(p.w.now+250*time.Millisecond, nil)
	}
	p.w.fail("timed out waiting until %s", what)
	return false
}

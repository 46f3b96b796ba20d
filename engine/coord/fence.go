package coord

import (
	"sync/atomic"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/waits"
)

// writeFence is a leader's copy of the write fence that is stored in the metadata. A fenced broker is frozen (see
// Coordinator.Freeze) and refuses publishes, like a leader without a quorum. Clients, including those of earlier
// releases, then keep their messages, retry and look for another leader.
type writeFence struct {
	enabled atomic.Bool
}

// frozenReason returns why the fence freezes the coordinator, or "".
func (f *writeFence) frozenReason() string {
	if f.enabled.Load() {
		return waits.FencedText
	}
	return ""
}

// Fenced reports whether the write fence is set. Any goroutine may call it.
func (c *Coordinator) Fenced() bool { return c.fence.enabled.Load() }

// SetFence sets or lifts the write fence, which makes the broker refuse all writes. done runs once, on any goroutine,
// unless the coordinator stops first. After an error the change may still commit.
func (c *Coordinator) SetFence(on bool, done func(error)) {
	c.mailbox.postFunc(func() {
		err := c.nodeStatus.checkLeader()
		if err == nil {
			err = c.metaLog.propose(&metadata.WriteFence{On: on}, func(err error) {
				if err == nil {
					c.applyFence()
				}
				if err == nil && on {
					c.saveLeasesAtFence(func() { done(nil) })
				} else {
					done(err)
				}
			})
		}
		if err != nil {
			done(err)
		}
	})
}

// saveLeasesAtFence commits the leases of running jobs, so that the final backup has them, and then calls done. As at a
// stop, a failure is only logged: a broker whose disk is full must still be able to move.
func (c *Coordinator) saveLeasesAtFence(done func()) {
	c.pauser.ensurePaused().SaveLeasesAtFence(func(err error) {
		if err != nil {
			c.opts.Logger.Warn("cannot save the leases of running jobs; they may start again on other workers",
				logevent.LeasesNotSaved.Attr(), "error", err)
		}
		done()
	})
}

// applyFence sets or lifts the write fence to match the metadata. It runs after recovery and after each change of the
// fence.
func (c *Coordinator) applyFence() {
	on := c.meta.Fenced()
	if c.fence.enabled.Swap(on) == on {
		return
	}
	if on {
		c.opts.Logger.Warn("writes are fenced by a final backup; \"mortarmq backup unfence\" lifts the fence",
			logevent.WritesFenced.Attr())
	} else {
		c.opts.Logger.Info("the write fence was lifted", logevent.WritesUnfenced.Attr())
	}
	c.refreeze()
}

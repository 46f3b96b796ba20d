package sim

import (
	"strconv"
	"time"

	"github.com/mortarmq/mortarmq/engine"
)

// The world's time is the true time. Each host has a wall clock that may differ from it (clockfaults.go). Every check
// of an age, a delay or a timestamp uses true time, and allows only the error that world.tolerance returns.

const (
	// epochMs is when the simulation begins, in Unix milliseconds.
	epochMs = 1_800_000_000_000

	// clockError is how far the broker's time may be off around a clock fault: 2 s and the network's delay.
	clockError = 2200 * time.Millisecond
	// longestCountedStop is how much of its stop a node that continues alone may count toward ages.
	longestCountedStop = 15 * time.Minute

	// exchangeTime is how long two nodes need to be in contact until they have surely compared their clocks.
	exchangeTime = 600 * time.Millisecond
	// reportLife is how long a node may rely on what a peer last said of its clock.
	reportLife = 5 * time.Second
	// recoveryTime is how long an error may outlast its cause.
	recoveryTime = 3 * time.Second
)

const restartedInDoubt = "two nodes restart and disagree about the time"

// wallClock is a host's wall clock.
type wallClock struct {
	// offset is its error at the true time setAt. From then on it gains drift seconds per second, so at -2 it runs
	// backward.
	offset, setAt time.Duration
	drift         int
	// ahead and behind are its largest errors since the process started, or an earlier one that was never informed.
	ahead, behind time.Duration
	// informed is set once the process has surely been told the right time.
	informed bool
	// boots counts the reboots. stored stands in for the file in which the node keeps its time.
	boots  int
	stored []byte
	// lacksRecord is set if the host rebooted before its node had ever stored the time.
	lacksRecord bool
	// monotonicLag and bootLag are how far the host's other clocks are behind true time; see freeze.go.
	monotonicLag, bootLag time.Duration
}

func (c *wallClock) errorAt(now time.Duration) time.Duration {
	return c.offset + time.Duration(c.drift)*(now-c.setAt)
}

func (c *wallClock) wrong() bool { return c.offset != 0 || c.drift != 0 }

// WallMs implements engine.Clock.
func (h *host) WallMs() uint64 { return unixMs(h.w.now + h.clock.errorAt(h.w.now)) }

// BootID implements engine.ClockStore, as the next two methods do.
func (h *host) BootID() string { return strconv.Itoa(h.clock.boots) }

func (h *host) LoadTime() []byte { return h.clock.stored }

func (h *host) SaveTime(record []byte) { h.clock.stored = record }

var _ engine.ClockStore = (*host)(nil)

func unixMs(t time.Duration) uint64 { return uint64((epochMs*time.Millisecond + t).Milliseconds()) }

// setClock gives a host's clock an error and a drift. Zeros correct it.
func (h *host) setClock(offset time.Duration, drift int) {
	w := h.w
	w.note("the wall clock of node %d is off by %v and gains %d s per second", h.id, offset, drift)
	w.clocks.observe(w)
	h.clock.offset, h.clock.setAt, h.clock.drift = offset, w.now, drift
	w.clocks.disturbed, w.clocks.changedAt = true, w.now
	w.clocks.observe(w)
}

// clockHistory records when the broker could not know the exact time. It sees only the faults, not the nodes' state.
type clockHistory struct {
	// disturbed lasts from a clock fault until all clocks are right and all nodes have been in contact for
	// recoveryTime. disturbedUntil is the end of the latest such period, and changedAt when a clock was last set.
	disturbed                 bool
	disturbedUntil, changedAt time.Duration
	// doubt is a further error, which was possible until doubtUntil because no node had a confirmed time.
	doubt, doubtUntil time.Duration
	// apartAt is when each pair of hosts was last out of contact, by the index of the third host.
	apartAt [3]time.Duration
	// disputes are the periods in which a clock was wrong and no two nodes with right clocks were in contact. Nothing
	// ages then. Each begins at agreedAt, the last time that two such nodes were in contact.
	disputes []period
	agreedAt time.Duration
}

type period struct{ from, until time.Duration }

// agedUntil returns the time up to which data must have aged at the time at.
func (c *clockHistory) agedUntil(at time.Duration) time.Duration {
	for _, d := range c.disputes {
		if d.from <= at && at <= d.until {
			return d.from
		}
	}
	return at
}

// observeDispute extends the current dispute, or begins one, unless two nodes agree.
func (c *clockHistory) observeDispute(now time.Duration, agreed bool) {
	switch last := len(c.disputes) - 1; {
	case agreed:
		c.agreedAt = now
	case !c.disturbed: // data still ages, but no node can vouch for this time if a dispute follows
	case last >= 0 && c.disputes[last].from == c.agreedAt:
		c.disputes[last].until = now + exchangeTime
	default:
		c.disputes = append(c.disputes, period{c.agreedAt, now + exchangeTime})
	}
}

// tolerance returns by how much the broker may misjudge the time of something that began at since. It is 0 unless a
// clock has been wrong since then.
func (w *world) tolerance(since time.Duration) time.Duration {
	var d time.Duration
	if c := &w.clocks; c.disturbed || since < c.disturbedUntil {
		d = clockError
	}
	if since < w.clocks.doubtUntil {
		d += w.clocks.doubt
	}
	return d
}

// early reports whether at is too soon for the end of a period that began at since or later.
func (w *world) early(at, since, period time.Duration) bool {
	return at < since+period-w.tolerance(since)
}

// blindError returns how far ahead a node may be that has heard from no other since it started.
func (h *host) blindError() time.Duration {
	if h.clock.informed {
		return 0
	}
	return h.clock.ahead
}

// misreported reports whether a node may still go by an earlier state of h's clock.
func (c *clockHistory) misreported(h *host) bool {
	now, setAt := h.w.now, h.clock.setAt
	contact := now - max(setAt, c.apartAt[h.id%3], c.apartAt[(h.id+1)%3])
	return setAt != 0 && now-setAt < reportLife && contact < exchangeTime
}

// started notes that a host has a new process, which knows only its own clock.
func (c *clockHistory) started(h *host) {
	if h.clock.informed { // otherwise it may have stored a wrong time
		h.clock.informed, h.clock.ahead, h.clock.behind = false, 0, 0
	}
	h.clock.lacksRecord = h.clock.boots > 0 && h.clock.stored == nil && !h.wiped
	c.apartAt[h.id%3], c.apartAt[(h.id+1)%3] = h.w.now, h.w.now
	c.observe(h.w)
}

// observe brings the history up to date. The monitor calls it regularly.
func (c *clockHistory) observe(w *world) {
	recovered, agreed := true, false
	for i, h := range w.hosts {
		off := h.clock.errorAt(w.now)
		h.clock.ahead, h.clock.behind = max(h.clock.ahead, off), max(h.clock.behind, -off)
		a, b := w.hosts[(i+1)%3], w.hosts[(i+2)%3]
		if !w.net.inContact(a, b) {
			c.apartAt[i] = w.now
		}
		steady := w.now - max(c.apartAt[i], c.changedAt)
		if steady >= exchangeTime && (a.clock.informed || b.clock.informed || (!a.clock.wrong() && !b.clock.wrong())) {
			a.clock.informed, b.clock.informed = true, true
		}
		agreed = agreed || (w.net.inContact(a, b) && !a.clock.wrong() && !b.clock.wrong())
		recovered = recovered && steady >= recoveryTime && !h.clock.wrong()
	}
	if c.disturbed && recovered {
		c.disturbed, c.disturbedUntil = false, w.now
	}
	c.observeDispute(w.now, agreed)
	c.observeDoubt(w)
}

// observeDoubt looks for a quorum in which no node may have a confirmed time.
func (c *clockHistory) observeDoubt(w *world) {
	var uninformed int
	var ahead, behind time.Duration
	allStored := true
	for _, h := range w.hosts {
		if h.node == nil || h.clock.informed {
			continue
		}
		uninformed++
		allStored = allStored && !h.clock.lacksRecord
		ahead, behind = max(ahead, h.clock.ahead), max(behind, h.clock.behind)
		if h.alone {
			c.admit(min(h.clock.ahead, longestCountedStop), w.now)
		}
	}
	if uninformed < 2 {
		return
	}
	if max(ahead, behind) > clockError {
		w.count(restartedInDoubt)
	}
	// They take the earlier clock, but no time before the last one that they stored, which is within the run.
	// A node that lost power before it first stored the time has no such bound.
	if allStored {
		behind = min(behind, w.now)
	}
	c.admit(behind, w.now)
}

func (c *clockHistory) admit(doubt, now time.Duration) {
	if doubt > 0 {
		c.doubt, c.doubtUntil = max(c.doubt, doubt), now+recoveryTime
	}
}

package native

import "time"

// wheelSize is the number of buckets in a loop's timer wheel. A timer beyond its range fires early and is rescheduled.
const wheelSize = 1024

// wheelEntry is a connection's entry in its loop's timer wheel. Each open connection has exactly one, so the wheel also
// serves as the list of the loop's connections.
type wheelEntry struct {
	prev, next *conn
	dueTick    int64 // tick at which the timer fires; 0 if not in the wheel
}

// timerWheel has one timer for each connection, set to its earliest deadline. Extending a deadline, as every frame does
// for the keepalive, costs nothing: the timer fires early once and is rescheduled.
type timerWheel struct {
	tickInterval   time.Duration
	lastServedTick int64 // last tick that was served
	buckets        [wheelSize]*conn
}

// schedule makes sure that c's timer fires no later than the first tick after due.
func (w *timerWheel) schedule(c *conn, due time.Duration) {
	at := min(max(int64(due/w.tickInterval)+1, w.lastServedTick+1), w.lastServedTick+wheelSize-1)
	e := &c.timerEntry
	if e.dueTick != 0 {
		if e.dueTick <= at {
			return
		}
		w.remove(c)
	}
	head := &w.buckets[at%wheelSize]
	e.dueTick, e.prev, e.next = at, nil, *head
	if *head != nil {
		(*head).timerEntry.prev = c
	}
	*head = c
}

// remove takes c out of the wheel.
func (w *timerWheel) remove(c *conn) {
	e := &c.timerEntry
	if e.dueTick == 0 {
		return
	}
	if e.prev != nil {
		e.prev.timerEntry.next = e.next
	} else {
		w.buckets[e.dueTick%wheelSize] = e.next
	}
	if e.next != nil {
		e.next.timerEntry.prev = e.prev
	}
	*e = wheelEntry{}
}

// advance removes each connection whose timer is due from the wheel, and calls onDue for it.
func (w *timerWheel) advance(now time.Duration, onDue func(*conn)) {
	for last := int64(now / w.tickInterval); w.lastServedTick < last; {
		w.lastServedTick++
		bucket := &w.buckets[w.lastServedTick%wheelSize]
		for c := *bucket; c != nil; c = *bucket {
			w.remove(c)
			onDue(c)
		}
	}
}

// each calls f for every connection in the wheel; f may move or remove it.
func (w *timerWheel) each(f func(*conn)) {
	var all []*conn
	for _, c := range w.buckets {
		for ; c != nil; c = c.timerEntry.next {
			all = append(all, c)
		}
	}
	for _, c := range all {
		f(c)
	}
}

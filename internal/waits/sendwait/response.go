package sendwait

import (
	"slices"
	"time"
)

const (
	// maxArrivals bounds the memory of a Response, and keptArrivals what it keeps for the next one.
	maxArrivals  = 128
	keptArrivals = 8
	// Messages share an arrival if they are closer than the age of the response divided by mergeDivisor. The histograms
	// resolve no more than that.
	mergeDivisor = 8
	// maxFreshAge is the age at which a message that a gateway receives counts as part of a backlog.
	maxFreshAge = time.Second
)

// Response times the messages of one response, from when each is ready until the response is written. All of them are
// recorded under the reason that took longest. The zero value is empty, and a nil Response ignores all calls.
type Response struct {
	arrivals []arrival
	// began is when the first message was ready. The time from then until accounted is divided up in spent.
	began, accounted time.Time
	spent            [Reasons]time.Duration
}

// arrival is a number of messages that were ready at about the same time.
type arrival struct {
	topic string
	after time.Duration // since Response.began; the mean of the messages
	count uint32
}

// NewResponse returns nil while the table is idle. That suits responses that wait for much less than a measurement.
func (t *Table) NewResponse() *Response {
	if !t.Active() {
		return nil
	}
	return new(Response)
}

// IsEmpty reports whether the response has no message to time.
func (r *Response) IsEmpty() bool { return r == nil || len(r.arrivals) == 0 }

// Add notes that count messages of a topic have been ready since the given time.
func (r *Response) Add(topic string, count uint32, ready time.Time) {
	if r == nil || count == 0 {
		return
	}
	if len(r.arrivals) == 0 {
		r.began, r.accounted = ready, ready
	}
	after, isFull := ready.Sub(r.began), len(r.arrivals) == maxArrivals
	for i := len(r.arrivals) - 1; i >= 0; i-- {
		a := &r.arrivals[i]
		if a.topic != topic {
			continue
		}
		if gap := after - a.after; isFull || gap.Abs() < max(after/mergeDivisor, minWait) {
			a.count += count
			a.after += time.Duration(float64(gap) * float64(count) / float64(a.count))
			return
		}
		break
	}
	if !isFull {
		r.arrivals = append(r.arrivals, arrival{topic, after, count})
	}
}

// AddIfFresh is Add for one message of a gateway. Like the delivery histograms, it leaves out backlogs, delayed
// messages and retries.
func (r *Response) AddIfFresh(topic string, attempt uint16, stored, ready time.Time) {
	if attempt == 1 && ready.Sub(stored) < maxFreshAge {
		r.Add(topic, 1, ready)
	}
}

// Blame attributes to reason the time since the previous call, or since the first message was ready.
func (r *Response) Blame(reason Reason) {
	if !r.IsEmpty() {
		now := time.Now()
		r.spent[reason] += now.Sub(r.accounted)
		r.accounted = now
	}
}

// Waited returns the time that Blame has attributed, if that is enough to be recorded, and otherwise 0.
func (r *Response) Waited() time.Duration {
	if r.IsEmpty() || r.accounted.Sub(r.began) < minWait {
		return 0
	}
	return r.accounted.Sub(r.began)
}

func (r *Response) mainReason() Reason {
	return Reason(slices.Index(r.spent[:], slices.Max(r.spent[:])))
}

// Record adds the messages to t, as written at the last call of Blame.
func (r *Response) Record(t *Table, c Consumer) {
	if waited := r.Waited(); waited > 0 {
		reason := r.mainReason()
		for _, a := range r.arrivals {
			t.Add(c, reason, a.topic, waited-a.after, a.count)
		}
	}
}

// RecordUnsent notes in t that the messages were still waiting at the last call of Blame.
func (r *Response) RecordUnsent(t *Table, c Consumer) {
	waited := r.Waited()
	if waited == 0 {
		return
	}
	for i, first := range r.arrivals {
		isSameTopic := func(a arrival) bool { return a.topic == first.topic }
		if slices.ContainsFunc(r.arrivals[:i], isSameTopic) {
			continue
		}
		var count uint32
		for _, a := range r.arrivals[i:] {
			if isSameTopic(a) {
				count += a.count
			}
		}
		t.AddUnsent(c, r.mainReason(), first.topic, waited-first.after, count)
	}
}

// Reset empties r for the next response.
func (r *Response) Reset() {
	if r.IsEmpty() {
		return
	}
	kept := r.arrivals[:0]
	if cap(kept) > keptArrivals {
		kept = nil
	}
	*r = Response{arrivals: kept}
}

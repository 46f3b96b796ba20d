package budget

import (
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
)

const (
	// alarmDelay keeps a burst of requests from being reported as an overload.
	alarmDelay = time.Second
	// alarmInterval is the least time between two warnings about one budget.
	alarmInterval = time.Minute
)

// Alarm logs that a budget stays full. The zero value is ready, and any goroutine may use it. It has a timer only
// after a call of Check, so an idle broker is not woken.
type Alarm struct{ scheduled atomic.Bool }

// Check is called when a client finds b full. It logs a warning if b is still full a second later.
func (a *Alarm) Check(b *Budget, log *slog.Logger) {
	if a.scheduled.Swap(true) {
		return
	}
	time.AfterFunc(alarmDelay, func() {
		u := b.Usage()
		if !u.Full() {
			a.scheduled.Store(false)
			return
		}
		log.Warn("a memory budget is full; clients are waiting", logevent.BudgetFull.Attr(), "budget", u.Name,
			"used_bytes", u.Used, "limit_bytes", u.Limit, "waiting", u.Waiting, "holder", u.Holder, "held_bytes", u.Held)
		time.AfterFunc(alarmInterval, func() { a.scheduled.Store(false) })
	})
}

package budget

import (
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
)

// Kind says how a share's limit depends on the rest of its Pool.
type Kind uint8

const (
	// Elastic is for data in transit. The limit shrinks as any other share grows.
	Elastic Kind = iota
	// Priority is for small requests and for what idle clients keep. The limit disregards the Elastic shares.
	Priority
	// Fixed is counted in the pool, but limited only by its maximum.
	Fixed
)

// Spec describes a Share.
type Spec struct {
	// Name is what operators see.
	Name string
	Kind Kind
	// Max is the limit in bytes while the pool has plenty.
	Max int64
	// Describe, if set, adds what only the share's owner knows, such as the largest holder. Any goroutine may call it,
	// even before Pool.Open has returned.
	Describe func(*Usage)
}

// Share counts the memory of one budget in a Pool. It takes no lock, and any goroutine may use it.
type Share struct {
	spec Spec
	pool *Pool

	used           atomic.Int64
	shortages      atomic.Uint64
	alarmScheduled atomic.Bool
}

// Max returns the limit while the pool has plenty.
func (s *Share) Max() int64 { return s.spec.Max }

// Used returns the bytes in use.
func (s *Share) Used() int64 { return s.used.Load() }

// Limit returns the bytes that the share may hold now.
func (s *Share) Limit() int64 { return min(s.spec.Max, s.pool.limitOf(s.spec.Kind, s.used.Load())) }

// Add takes n bytes even beyond the limit, or returns them if n is negative.
func (s *Share) Add(n int64) {
	s.used.Add(n)
	s.addToPool(n)
}

func (s *Share) addToPool(n int64) {
	if s.pool == nil {
		return
	}
	s.pool.used.Add(n)
	if s.spec.Kind != Elastic {
		s.pool.lastingUsed.Add(n)
	}
}

// TryAdd takes n bytes if the share is below its limit, and stays within its maximum. The last request may thus exceed
// the limit, so a large one is admitted as readily as a small one.
func (s *Share) TryAdd(n int64) bool {
	return s.used.Load() < s.Limit() && s.TryAddWithin(n, s.spec.Max)
}

// TryAddWithin takes n bytes if the share then holds at most limit.
func (s *Share) TryAddWithin(n, limit int64) bool {
	if s.used.Add(n) > limit {
		s.used.Add(-n)
		return false
	}
	s.addToPool(n)
	return true
}

// Close removes the share from the pool's list. What it still holds counts until it is returned.
func (s *Share) Close() {
	if s.pool != nil {
		s.pool.remove(s)
	}
}

// Usage describes a budget at one moment.
type Usage struct {
	Name        string
	Used, Limit int64
	// Waiting is the number of clients that wait now. Waits counts the times that one had to wait or retry.
	Waiting int
	Waits   uint64
	// Holder names the client, user or topic that holds the most, and Held is that amount. Some budgets do not know.
	Holder string
	Held   int64
}

// Full reports whether clients are waiting, or over nine tenths of the budget are in use.
func (u Usage) Full() bool { return u.Waiting > 0 || u.Used > u.Limit/10*9 }

// Usage returns the share's state. Its cost may grow with the number of clients.
func (s *Share) Usage() Usage {
	u := Usage{Name: s.spec.Name, Used: s.Used(), Limit: s.Limit(), Waits: s.shortages.Load()}
	if s.spec.Describe != nil {
		s.spec.Describe(&u)
	}
	return u
}

const (
	// alarmDelay keeps a burst of requests from being reported as an overload.
	alarmDelay = time.Second
	// alarmInterval is the least time between two warnings about one budget.
	alarmInterval = time.Minute
)

// NoteShortage records that a client has to wait or retry. It logs a warning if the share is still full a second later.
// There is no timer otherwise, so an idle broker is not woken.
func (s *Share) NoteShortage() {
	s.shortages.Add(1)
	if s.pool != nil && s.pool.log != nil && !s.alarmScheduled.Swap(true) {
		time.AfterFunc(alarmDelay, s.warnIfFull)
	}
}

func (s *Share) warnIfFull() {
	u := s.Usage()
	if !u.Full() {
		s.alarmScheduled.Store(false)
		return
	}
	s.pool.log.Warn("a memory budget is full; clients are waiting", logevent.BudgetFull.Attr(), "budget", u.Name,
		"used_bytes", u.Used, "limit_bytes", u.Limit, "waiting", u.Waiting, "holder", u.Holder, "held_bytes", u.Held)
	time.AfterFunc(alarmInterval, func() { s.alarmScheduled.Store(false) })
}

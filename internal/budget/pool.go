package budget

import (
	"log/slog"
	"math"
	"slices"
	"sync"
	"sync/atomic"
)

// Pool is the memory that all budgets of a broker lend to each other. Each budget has a Share of it.
//
// A share may take three quarters of what the others leave, so every further crowd still finds some. That threshold is
// from "Dynamic queue length thresholds for shared-memory packet switches" (Choudhury and Hahne 1998). No share's limit
// falls below a floor. A client therefore waits only for its own budget, and no two budgets can wait for each other.
//
// A nil *Pool is unlimited, and lists and logs nothing. Any goroutine may call the methods.
type Pool struct {
	log *slog.Logger

	size, plannedSize atomic.Int64
	// used counts all shares, and lastingUsed those that are not Elastic.
	used, lastingUsed atomic.Int64

	mu     sync.Mutex
	shares []*Share
}

const (
	// unlimited leaves room for arithmetic.
	unlimited = math.MaxInt64 / 4
	// A share's floor is 1/floorDivisor of the pool.
	floorDivisor = 32
)

// NewPool returns a pool of size bytes. It reports to log when a budget stays full.
func NewPool(size int64, log *slog.Logger) *Pool {
	p := &Pool{log: log}
	p.Resize(size)
	p.SetPlannedSize(size)
	return p
}

// Resize changes the pool's size. Shares that then hold too much drain as their clients finish.
func (p *Pool) Resize(size int64) { p.size.Store(min(size, unlimited)) }

// Size returns the pool's size in bytes.
func (p *Pool) Size() int64 {
	if p == nil {
		return unlimited
	}
	return p.size.Load()
}

// SetPlannedSize changes the result of PlannedSize.
func (p *Pool) SetPlannedSize(size int64) { p.plannedSize.Store(min(size, unlimited)) }

// PlannedSize returns the bytes that the memory limit allows the pool. Unlike Size, it changes only with that limit.
func (p *Pool) PlannedSize() int64 {
	if p == nil {
		return unlimited
	}
	return p.plannedSize.Load()
}

// Used returns the bytes that all shares hold.
func (p *Pool) Used() int64 {
	if p == nil {
		return 0
	}
	return p.used.Load()
}

// Open returns an unused share.
func (p *Pool) Open(spec Spec) *Share {
	s := &Share{spec: spec, pool: p}
	p.add(s)
	return s
}

// add lists a share. From then on, any goroutine may describe it.
func (p *Pool) add(s *Share) {
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.shares = append(p.shares, s)
}

// Usage describes the open shares, in the order of their opening.
func (p *Pool) Usage() (list []Usage) {
	if p == nil {
		return nil
	}
	p.mu.Lock()
	shares := slices.Clone(p.shares)
	p.mu.Unlock()
	for _, s := range shares {
		list = append(list, s.Usage())
	}
	return list
}

// Contended reports whether a client waits for any budget. It costs as much as Usage.
func (p *Pool) Contended() bool {
	return slices.ContainsFunc(p.Usage(), func(u Usage) bool { return u.Waiting > 0 })
}

func (p *Pool) remove(s *Share) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.shares = slices.DeleteFunc(p.shares, func(open *Share) bool { return open == s })
}

// limitOf returns the most that a share of the given kind may hold, if it holds own bytes now.
func (p *Pool) limitOf(kind Kind, own int64) int64 {
	if p == nil || kind == Fixed {
		return unlimited
	}
	size, used := p.size.Load(), p.used.Load()
	if kind == Priority {
		used = p.lastingUsed.Load()
	}
	return max((size-max(used-own, 0))/4*3, size/floorDivisor)
}

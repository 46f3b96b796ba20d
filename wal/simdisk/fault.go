package simdisk

import (
	"path"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/ring"
)

// Fault describes an injected failure and the operations that it affects.
type Fault struct {
	// Kind is the kind of operation; 0 means any.
	Kind ring.Kind
	// Path is a path.Match pattern for the whole path or its last element; "" means any.
	Path string
	// If End is not 0, only reads and writes that overlap the bytes [At, End) are affected.
	At, End int64
	// The first Skip matching operations pass, and the next Count are affected. A Count of 0 means all later ones.
	Skip, Count int

	// Delay adds to the operation's latency, if the disk has a clock. Hang keeps it from completing until the fault is
	// removed. A fault that only delays or hangs applies in addition to any other fault.
	Delay time.Duration
	Hang  bool

	// Err makes the operation fail. The sectors of a failed write may or may not be on the device. Cached data that a
	// failed Sync or WriteSync covered is never made durable by a later one, and direct reads do not see it.
	Err error
	// Short, for a Read, is the most bytes it returns.
	Short int
	// Misdirect, for a Read, is added to its offset, so that it returns well-formed bytes from the wrong place.
	Misdirect int64
	// Stale, for a Read, is an earlier copy of the disk that the bytes come from.
	Stale *Disk
	// Mutate, for a Read, may change the bytes that were read at off.
	Mutate func(off int64, b []byte)
	// Hit, if set, is called for each operation that the fault hits, when that is submitted. It must not use the disk.
	Hit func()
}

type fault struct {
	Fault
	matchCount, hitCount int
}

// Inject adds a fault and returns a function that removes it. If several faults match an operation, the first one that
// does more than delay it applies, along with all that only delay.
func (d *Disk) Inject(f Fault) (remove func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	added := &fault{Fault: f}
	d.faults = append(d.faults, added)
	return func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		is := func(x *fault) bool { return x == added }
		d.faults = slices.DeleteFunc(d.faults, is)
		for _, q := range d.queues {
			for _, o := range q.inFlight {
				if !slices.Contains(o.hangFaults, added) {
					continue
				}
				o.hangFaults = slices.DeleteFunc(o.hangFaults, is)
				if len(o.hangFaults) == 0 {
					o.completesAt = max(o.completesAt, d.now())
				}
			}
		}
	}
}

// matchFaults finds the faults that hit an operation on a path.
func (d *Disk) matchFaults(o *pendingOp, p string) {
	for _, f := range d.faults {
		delays := f.onlyDelays()
		if (f.Kind != 0 && f.Kind != o.op.Kind) || !f.matchesPath(p) || !f.overlapsOpRange(o.op) || (o.fault != nil && !delays) {
			continue
		}
		f.matchCount++
		if f.matchCount <= f.Skip || (f.Count > 0 && f.hitCount >= f.Count) {
			continue
		}
		f.hitCount++
		if f.Hit != nil {
			f.Hit()
		}
		if !delays {
			o.fault = &f.Fault
		}
		if f.Hang {
			o.hangFaults = append(o.hangFaults, f)
		}
		if d.opts.Now != nil {
			o.completesAt += f.Delay
		}
	}
}

// onlyDelays reports whether a fault has no effect other than Delay or Hang.
func (f *fault) onlyDelays() bool {
	return (f.Hang || f.Delay > 0) && f.Err == nil && f.Short == 0 && f.Misdirect == 0 && f.Stale == nil && f.Mutate == nil
}

func (f *fault) overlapsOpRange(op *ring.Op) bool {
	return f.End == 0 || (op.Off < f.End && op.Off+int64(len(op.Buf)) > f.At)
}

func (f *fault) matchesPath(p string) bool {
	if f.Path == "" {
		return true
	}
	whole, _ := path.Match(f.Path, p)
	base, _ := path.Match(f.Path, path.Base(p))
	return whole || base
}

// SetCapacity changes how many bytes the blocks of all files may take; 0 means no bound.
func (d *Disk) SetCapacity(bytes int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.opts.CapacityBytes = bytes
}

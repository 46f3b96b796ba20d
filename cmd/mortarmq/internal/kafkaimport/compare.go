package kafkaimport

import (
	"context"
	"crypto/sha256"
	"maps"
	"slices"
)

// maxPendingKeys bounds the keys that the comparison of one compacted partition remembers, to about 30 MiB.
const maxPendingKeys = 1 << 19

// messageSource is the part of a reader that a comparison uses.
type messageSource interface {
	next(context.Context) (*message, error)
	// removed reports whether an offset was deleted while the reader was on its way there.
	removed(offset int64) bool
}

func (r *reader) removed(offset int64) bool { return offset < r.removedTo }

// comparison compares the messages of one partition.
//
// Kafka goes on compacting, so the copy of a compacted topic may have more messages than its source. Those must be
// tombstones, or have a key that recurs later. Any other is a value whose tombstone the importer has missed.
type comparison struct {
	// open returns readers of both sides. Ours may go on beyond end, where it only supersedes keys.
	open      func() (theirs, ours messageSource)
	end       int64
	compacted bool
	maxKeys   int
	report    func(offset int64, kind, detail string)
	// compared is called for each message in Kafka.
	compared func()
}

// keyClass selects the keys whose hash ends in certain bits.
type keyClass struct{ mask, bits uint64 }

type keyHash [16]byte

// pendingKeys holds the extra messages of one class whose keys have not recurred yet.
type pendingKeys struct {
	class    keyClass
	limit    int
	offsets  map[keyHash]int64
	overflow bool
}

func (k *pendingKeys) see(m *message, extra bool) {
	if k.overflow || m.key == nil || (!extra && len(k.offsets) == 0) {
		return
	}
	sum := sha256.Sum256(m.key)
	hash := keyHash(sum[:])
	switch {
	case be.Uint64(sum[:])&k.class.mask != k.class.bits:
	case !extra || m.value == nil:
		delete(k.offsets, hash)
	default:
		k.offsets[hash] = m.offset
		k.overflow = len(k.offsets) > k.limit
	}
}

func (c *comparison) run(ctx context.Context) error { return c.runClass(ctx, keyClass{}) }

// runClass reads both sides once. If the keys do not fit in memory, it reads them again for each half of the class.
func (c *comparison) runClass(ctx context.Context, class keyClass) error {
	pending := &pendingKeys{class: class, limit: c.maxKeys, offsets: map[keyHash]int64{}}
	walker := *c
	if class.mask != 0 { // the first reading has reported everything else
		walker.report, walker.compared = func(int64, string, string) {}, func() {}
	}
	if err := walker.walk(ctx, pending); err != nil {
		return err
	}
	if !pending.overflow {
		for _, offset := range slices.Sorted(maps.Values(pending.offsets)) {
			c.report(offset, extraMessage, "Kafka has deleted this key, and its tombstone was not copied")
		}
		return nil
	}
	pending.offsets = nil
	mask := class.mask<<1 | 1
	if err := c.runClass(ctx, keyClass{mask, class.bits}); err != nil {
		return err
	}
	return c.runClass(ctx, keyClass{mask, class.bits | (class.mask + 1)})
}

func (c *comparison) walk(ctx context.Context, pending *pendingKeys) error {
	theirs, ours := c.open()
	a, err := theirs.next(ctx)
	if err != nil {
		return err
	}
	b, err := ours.next(ctx)
	for err == nil && (a != nil || b != nil) {
		switch {
		case b == nil || (a != nil && a.offset < b.offset):
			c.compared()
			if !ours.removed(a.offset) {
				c.report(a.offset, missingMessage, "only Kafka has this message")
			}
			a, err = theirs.next(ctx)
		case a == nil || b.offset < a.offset:
			extra := b.offset < c.end && !theirs.removed(b.offset)
			if extra && (!c.compacted || b.key == nil) {
				c.report(b.offset, extraMessage, "only MortarMQ has this message")
			} else {
				pending.see(b, extra)
			}
			b, err = ours.next(ctx)
		default:
			c.compared()
			if part := a.difference(b); part != "" {
				c.report(a.offset, changedMessage, "the two sides differ in the "+part)
			}
			pending.see(b, false)
			if a, err = theirs.next(ctx); err == nil {
				b, err = ours.next(ctx)
			}
		}
	}
	return err
}

package check

import (
	"cmp"
	"slices"
)

// Imported is the rule that every imported message is read at exactly its offset, once, and that a gap has nothing.
const Imported Rule = "imported"

// Import is a topic that was copied from a source whose offsets have gaps. Nothing is ever removed from it.
type Import struct {
	// Source has the source's messages, ordered by sequence within each partition.
	Source []Entry
	// Appends are the batches and gaps that were confirmed.
	Appends []Append
	Reads   []Read
}

// Append is a confirmed request to store a batch or a gap.
type Append struct {
	// At is where it begins in the source, and Stored the sequence that the broker has confirmed.
	At         Position
	Stored     uint64
	Sent, Told Time
}

// Read is what a reader got from one partition, between the sequence From and before Next. The source never changes,
// so that must be the same after a restore.
type Read struct {
	Reader     string
	Partition  int
	From, Next uint64
	Log        []Entry
}

// checkImport applies Imported.
func (c *checker) checkImport() {
	c.checkAppends()
	originals, partitions := map[Content]Position{}, map[int][]Entry{}
	for _, e := range c.Import.Source {
		originals[e.Content] = e.At
		partitions[e.At.Partition] = append(partitions[e.At.Partition], e)
	}
	for _, r := range c.Import.Reads {
		c.checkRead(r, originals, partitions[r.Partition])
	}
}

// checkAppends finds the losses that no read shows, because an importer copies again whatever the topic lacks.
func (c *checker) checkAppends() {
	confirmed := map[Position][]Append{}
	for _, a := range c.Import.Appends {
		if a.Stored != a.At.Sequence {
			c.report(Imported, "entry %s renumbered to %d", a.At, a.Stored)
		}
		confirmed[a.At] = append(confirmed[a.At], a)
		if all := confirmed[a.At]; len(all) > 1 {
			lasting := filter(all, func(a Append) bool { return c.lasts(anyPartition, a.Sent, a.Told) })
			if !c.excuse(restoredPublish, len(lasting) < 2) {
				c.report(Imported, "entry %s confirmed at %v and again at %v", a.At, lasting[0].Told, lasting[1].Told)
			}
		}
	}
}

func (c *checker) checkRead(r Read, originals map[Content]Position, source []Entry) {
	seen, last := map[Content]bool{}, uint64(0)
	for _, e := range r.Log {
		switch at, known := originals[e.Content]; {
		case !known:
			c.report(Imported, "%s invents %s with %.60q, which the source does not have", r.Reader, e.At, e.Content)
		case seen[e.Content]:
			c.report(Imported, "%s repeats %s at %s", r.Reader, e.ID(), e.At)
		case at != e.At:
			c.report(Imported, "%s moves %s from %s to %s", r.Reader, e.ID(), at, e.At)
		case e.At.Sequence < last:
			c.report(Imported, "%s reorders %s at %s, after sequence %d", r.Reader, e.ID(), e.At, last)
		}
		seen[e.Content], last = true, e.At.Sequence
	}
	first, _ := slices.BinarySearchFunc(source, r.From, func(e Entry, from uint64) int {
		return cmp.Compare(e.At.Sequence, from)
	})
	for _, e := range source[first:] {
		if e.At.Sequence >= r.Next {
			break
		}
		if !seen[e.Content] {
			c.report(Imported, "%s lacks %s at %s", r.Reader, e.ID(), e.At)
		}
	}
}

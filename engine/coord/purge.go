package coord

import (
	"cmp"
	"fmt"

	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/protocol"
)

// purger removes the messages of a topic, all of them or those below a bound in each partition.
//
// A purge is a trim. The topic's parcels in the timer store would outlive a trim, so their deletion commits first. A
// purge counts as a change of the topic, which keeps retention from starting a trim or writing new parcels.
type purger struct {
	status    *status
	meta      *metadata.State
	loops     *pauser
	changes   *topicChanges
	retention *retention
	do        func(func()) // runs a function on the coordinator's goroutine
}

// purge starts the purge of t, which is nil if the topic does not exist. Unless it returns an error, it sees to the
// response.
func (p *purger) purge(d *declaration, t *metadata.Topic) error {
	if t == nil {
		return p.status.missing(unknownTopic(d.name))
	}
	if err := p.check(d, t); err != nil {
		return err
	}
	p.changes.byName.begin(d.name)
	p.whenQuiet(d, t, func() { p.align(d, t) })
	return nil
}

// whenQuiet calls f when no trim of the topic is in progress. A dry run does not wait.
func (p *purger) whenQuiet(d *declaration, t *metadata.Topic, f func()) {
	if d.has(protocol.DeclareFlagDryRun) {
		f()
	} else {
		p.retention.whenNotTrimming(t.ID, f)
	}
}

// check returns why the request is refused, or nil.
func (p *purger) check(d *declaration, t *metadata.Topic) error {
	if n := len(d.bounds); n > 0 {
		if p.meta.Routes().Find(t.Name) != nil {
			return fmt.Errorf("topic %.64q is spread over replica groups, so it can only be purged whole: %w",
				t.Name, protocol.CodeSpreadTopic)
		}
		if last := d.bounds[n-1].Partition; last >= t.Partitions {
			return p.status.missing(fmt.Errorf("topic %.64q has partitions 0 to %d, not %d: %w",
				t.Name, t.Partitions-1, last, protocol.CodeUnknownPartition))
		}
	}
	if d.has(protocol.DeclareFlagDryRun) {
		return nil
	}
	return cmp.Or(p.status.writable(), p.retention.checkSupported())
}

// align settles the bounds, which may take reads from the disk.
func (p *purger) align(d *declaration, t *metadata.Topic) {
	resume := func(err error) {
		p.do(func() { p.whenQuiet(d, t, func() { p.remove(d, t, err) }) })
	}
	align := func(err error) {
		if err != nil {
			resume(err)
		} else {
			p.do(func() { p.loops.paused().AlignBounds(t.ID, d.bounds, resume) })
		}
	}
	if d.bounds != nil {
		if !p.loops.paused().AwaitAcknowledged(align) {
			p.loops.paused().AlignBounds(t.ID, d.bounds, resume)
		}
		return
	}
	for i := range t.Partitions {
		d.bounds = append(d.bounds, protocol.PurgeBound{Partition: i, Before: protocol.PurgeAll})
	}
	if !p.loops.paused().AwaitAcknowledged(resume) {
		p.remove(d, t, nil)
	}
}

// remove plans the purge and commits it, unless err is set or the request has been refused meanwhile.
func (p *purger) remove(d *declaration, t *metadata.Topic, err error) {
	if err = cmp.Or(err, p.status.leading()); err != nil || !d.awaited() {
		p.finish(d, t, 0, err)
		return
	}
	parts, messages, err := p.loops.paused().PlanPurge(t, d.bounds)
	if err != nil || d.has(protocol.DeclareFlagDryRun) {
		p.finish(d, t, messages, err)
		return
	}
	done := func(err error) {
		p.retention.recheckHolds(d.name)
		p.finish(d, t, messages, err)
	}
	p.loops.paused().DropParcels(t, d.bounds, func(err error) {
		p.do(func() {
			if err != nil {
				done(fmt.Errorf("deleting the topic's compacted or delayed messages failed (%s); try again: %w",
					err.Error(), protocol.CodeMetadataReadOnly))
				return
			}
			p.retention.trims.remove(t, parts, done)
		})
	})
}

// finish responds, and lets the topic's next change begin.
func (p *purger) finish(d *declaration, t *metadata.Topic, messages uint64, err error) {
	defer p.changes.finish(d.name)
	d.failOn(err)
	from, awaited := d.sessions.take(d.ref)
	switch {
	case !awaited:
	case d.has(protocol.DeclareFlagBounds):
		result := protocol.BoundedPurgeResult{Messages: messages, Starts: d.bounds}
		for i, b := range d.bounds {
			result.Starts[i].Before = max(b.Before, uint64(p.loops.paused().Retained(t, b.Partition)))
		}
		d.sessions.respond(from, result.AppendOK(d.sessions.buffer()))
	default:
		result := protocol.PurgeResult{Messages: messages}
		d.sessions.respond(from, result.AppendOK(d.sessions.buffer()))
	}
}

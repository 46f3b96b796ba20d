package coord

import (
	"fmt"

	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// purgeTopic removes all committed messages of t, the topic that d names (nil: there is none).
//
// A purge is a trim to the end of every partition. The topic's parcels in the timer store would outlive a trim, so their deletion is
// committed first. While the purge runs, it counts as a change of the topic, which keeps retention from writing new parcels.
func (c *Coordinator) purgeTopic(d *declaration, t *metadata.Topic) {
	dryRun := d.flags&protocol.DeclareFlagDryRun != 0
	if err := c.checkPurge(d.name, t, dryRun); err != nil {
		c.declared(d, nil, false, err)
		return
	}
	parts, messages, err := c.paused().PlanPurge(t)
	if err != nil || dryRun {
		c.purged(d, messages, err)
		return
	}
	decl, id := *d, t.ID
	done := func(err error) {
		c.recheckHolds(decl.name)
		c.purged(&decl, messages, err)
		c.resume(decl.name)
	}
	c.topics.waiting[t.Name] = nil
	c.paused().DropParcels(t, func(err error) {
		c.do(func() {
			if err != nil {
				done(fmt.Errorf("deleting the topic's delayed messages failed (%s); try again: %w", err.Error(), protocol.CodeMetadataReadOnly))
				return
			}
			c.trimParts(id, parts, done)
		})
	})
}

func (c *Coordinator) checkPurge(name string, t *metadata.Topic, dryRun bool) error {
	switch {
	case t == nil:
		return c.missing(unknownTopic(name))
	case dryRun:
		return nil
	case c.writable() != nil:
		return c.writable()
	case !c.opts.KnowRetention():
		return c.checkRetention(&metadata.TopicSettings{Retention: metadata.Retention{Ms: 1}})
	case c.retention.proposed[t.ID] > 0:
		return fmt.Errorf("retention is removing messages of topic %.64q: retry the purge shortly: %w", name, protocol.CodeBackpressure)
	}
	return nil
}

// trimParts commits the trims of a topic, maxTrimmed at a time.
func (c *Coordinator) trimParts(topic uint16, parts []metadata.TrimmedPart, done func(error)) {
	if len(parts) == 0 {
		done(nil)
		return
	}
	m := &metadata.TopicTrimmed{Topic: topic, Parts: parts[:min(len(parts), maxTrimmed)]}
	committed := func() {
		c.trimmed(m)
		c.do(func() { c.trimParts(topic, parts[len(m.Parts):], done) })
	}
	if err := c.propose(m, committed, done); err != nil {
		done(err)
		return
	}
	for _, p := range m.Parts {
		c.paused().Goes(topic, p.Partition, wal.Sequence(p.First))
	}
}

// purged responds to a purge, unless it has been refused meanwhile.
func (c *Coordinator) purged(d *declaration, messages uint64, err error) {
	p, waits := c.refs[d.ref]
	if err != nil || !waits {
		c.declared(d, nil, false, err)
		return
	}
	delete(c.refs, d.ref)
	result := protocol.PurgeResult{Messages: messages}
	c.frame = result.AppendOK(c.frame[:0])
	p.client.Complete(p.req, c.frame)
	c.flushLater(p.client)
}

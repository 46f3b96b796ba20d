package coord

import (
	"fmt"

	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/protocol"
)

// purgeTopic removes all committed messages of t, which is nil if the topic does not exist.
//
// A purge is a trim to the end of every partition. The topic's parcels in the timer store would outlive a trim, so
// their deletion commits first. A purge counts as a change of the topic, which keeps retention from writing new ones.
func (c *catalog) purgeTopic(d *declaration, t *metadata.Topic) error {
	if t == nil {
		return c.status.missing(unknownTopic(d.name))
	}
	dryRun := d.has(protocol.DeclareFlagDryRun)
	if !dryRun {
		if err := c.retention.checkPurge(t); err != nil {
			return err
		}
	}
	parts, messages, err := c.loops.paused().PlanPurge(t)
	respond := func(err error) {
		if err != nil {
			d.respond(nil, false, err)
		} else if from, ok := c.sessions.take(d.ref); ok {
			result := protocol.PurgeResult{Messages: messages}
			c.sessions.respond(from, result.AppendOK(c.sessions.buffer()))
		}
	}
	if err != nil || dryRun {
		respond(err)
		return nil
	}
	done := func(err error) {
		c.retention.recheckHolds(d.name)
		respond(err)
		c.changes.finish(d.name)
	}
	c.changes.byName.begin(d.name)
	c.loops.paused().DropParcels(t, func(err error) {
		c.do(func() {
			if err != nil {
				done(fmt.Errorf("deleting the topic's delayed messages failed (%s); try again: %w",
					err.Error(), protocol.CodeMetadataReadOnly))
				return
			}
			c.retention.purge(t.ID, parts, done)
		})
	})
	return nil
}

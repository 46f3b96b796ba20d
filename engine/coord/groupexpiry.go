package coord

import (
	"github.com/mortarmq/mortarmq/engine/group"
	"github.com/mortarmq/mortarmq/internal/logevent"
)

// expireGroup deletes a group that has been idle for its idle_expiry_ms. If that is not possible now, its machine asks again.
func (c *Coordinator) expireGroup(h *groupHost) {
	g := c.meta.Group(h.id)
	key := groupKey{g.Name, g.Topic}
	_, changing := c.groups.changes.waiting[key] // the change may remove the expiry
	_, starting := c.groups.starting[g.ID]       // its first member may be waiting
	if changing || starting || c.definitions.checkDeletion(c.meta.Topic(g.Topic), g) != nil {
		return
	}
	topic, idle := c.meta.Topic(g.Topic).Name, h.m.Idle(c.now)
	_ = c.deleteGroup(key, g, func(err error) { // a metadata log that refuses writes is reported elsewhere
		if err == nil {
			c.logger.Warn("idle consumer group expired and was deleted", logevent.GroupExpired.Attr(), "group", key.name, "topic", topic, "idle", idle)
		}
	})
}

// groupUsed restarts a group's idle time.
func (c *Coordinator) groupUsed(id uint16) {
	if h := c.groups.byID[id]; h != nil {
		c.step(h, &group.Event{Kind: group.Used})
	}
}

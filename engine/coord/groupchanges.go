package coord

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/mortarmq/mortarmq/engine/group"
	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/protocol"
)

// groupChanges are the creations, new settings and deletions of groups that are proposed and not committed.
type groupChanges struct {
	// waiting holds, by group, what goes on when the change of that group in flight is committed, or has failed (err). The
	// key is there as long as the change is, so there is one at a time.
	waiting map[groupKey][]func(err error)
	// creating counts proposed groups, which have their ids already, and assignments their cursors and those of members of
	// broadcast groups that are joining. reused are those ids that groups had before which are deleted.
	creating    int
	reused      map[uint16]bool
	lastReused  uint16
	assignments int
}

func newGroupChanges() groupChanges {
	return groupChanges{waiting: make(map[groupKey][]func(error)), reused: make(map[uint16]bool)}
}

// newGroupID returns the id for a group to be proposed.
func (c *Coordinator) newGroupID() (uint16, error) {
	changes := &c.groups.changes
	if changes.lastReused == 0 {
		changes.lastReused = uint16(c.meta.MutationID()) // not always the same ones behind a restart: members carry them in their ids
	}
	id := c.meta.FreeGroup(changes.creating-len(changes.reused), changes.lastReused, func(id uint16) bool {
		return changes.reused[id] || c.control().KnowsGroup(id)
	})
	if id == 0 {
		return 0, fmt.Errorf("all group ids are in use and deleted groups are still being cleaned up: try again: %w", protocol.CodeBackpressure)
	}
	return id, nil
}

// groupKey names a group: its name on a topic.
type groupKey struct {
	name  string
	topic uint16
}

// groupWish is what a SUB or DECLARE says about the group that it names.
type groupWish struct {
	name   string
	policy protocol.StartPolicy
	// settings are nil where it names none. broadcast: the group must be a broadcast one, or must not, whatever they are.
	settings  *metadata.GroupSettings
	broadcast bool
	// shared: the SUB has the SHARED flag.
	shared bool
	// named are the settings as the request spells them. With MERGE they stand alone, and settings is nil.
	named metadata.Patch
}

// afterChange has do called after the change of a group that is in flight; false: there is none.
func (c *Coordinator) afterChange(key groupKey, do func(err error)) bool {
	waiting, busy := c.groups.changes.waiting[key]
	if busy {
		c.groups.changes.waiting[key] = append(waiting, do)
	}
	return busy
}

// proposeGroup proposes a change of a group. committed runs first when that is done, then what waits for it.
func (c *Coordinator) proposeGroup(key groupKey, m metadata.Mutation, committed func() error, done func(err error)) error {
	changes := c.groups.changes.waiting
	end := func(err error) {
		waiting := changes[key]
		delete(changes, key)
		if err == nil {
			err = committed()
		}
		done(err)
		for len(waiting) > 0 {
			if later, busy := changes[key]; busy { // one of them has begun another change, which the others wait for
				changes[key] = append(waiting, later...)
				return
			}
			next := waiting[0]
			waiting = waiting[1:]
			next(err)
		}
	}
	if err := c.propose(m, func() { end(nil) }, end); err != nil {
		return err
	}
	c.groups.changes.waiting[key] = nil
	return nil
}

// createGroup is proposeNewGroup for a client's request.
func (c *Coordinator) createGroup(key groupKey, w *groupWish, done func(err error)) error {
	if err := c.definitions.checkNewGroup(c.meta.Topic(key.topic), w.policy); err != nil {
		return err
	}
	if w.settings != nil {
		if err := cmp.Or(c.checkGroupFeatures(w.settings), metadata.CheckNewTags(w.settings.Tags, nil)); err != nil {
			return err
		}
	}
	return c.proposeNewGroup(key, w, done)
}

// proposeNewGroup proposes a new group; done is called when it is there or can't be.
func (c *Coordinator) proposeNewGroup(key groupKey, w *groupWish, done func(err error)) error {
	changes := &c.groups.changes
	if err := c.meta.CheckCreateGroup(key.name, key.topic, changes.creating, changes.assignments); err != nil {
		return err
	}
	id, err := c.newGroupID()
	if err != nil {
		return err
	}
	m := &metadata.GroupCreated{Group: id, Topic: key.topic, Policy: w.policy, Name: key.name}
	if m.Settings.Broadcast, m.Settings.Shared = w.broadcast, w.shared; w.settings != nil {
		m.Settings = *w.settings
	}
	if err := c.checkGroupFeatures(&m.Settings); err != nil {
		return err
	}
	partitions := int(c.meta.Topic(key.topic).Partitions)
	if m.Settings.Broadcast {
		partitions = 0 // it has cursors when it has members
	}
	created := func() error {
		if c.topics.deleting[m.Topic] {
			return deletedTopic(m.Topic) // the group is gone with it in a moment
		}
		c.host(c.meta.Group(m.Group))
		c.control().GroupCreated(m.Group, m.Topic, m.Policy)
		c.groups.mustStart(m.Group)
		return nil
	}
	again := id <= c.meta.LastGroup()
	err = c.proposeGroup(key, m, created, func(err error) {
		changes.creating--
		delete(changes.reused, id)
		changes.assignments -= partitions
		done(err)
	})
	if err != nil {
		return err
	}
	changes.creating++
	if again {
		changes.reused[id], changes.lastReused = true, id
	}
	changes.assignments += partitions
	return nil
}

// changeGroup proposes other settings for a group.
func (c *Coordinator) changeGroup(key groupKey, g *metadata.Group, settings *metadata.GroupSettings, done func(err error)) error {
	if err := g.CheckSetGroup(settings); err != nil {
		return err
	}
	if err := c.checkGroupFeatures(settings); err != nil {
		return err
	}
	return c.proposeGroup(key, &metadata.GroupChanged{Group: g.ID, Settings: *settings}, func() error {
		c.configureGroup(g)
		return nil
	}, done)
}

// configureGroup applies a group's committed settings.
func (c *Coordinator) configureGroup(g *metadata.Group) {
	c.step(c.groups.byID[g.ID], &group.Event{
		Kind: group.Configure, Strategy: strategy(g.Settings.Strategy), MaxMembers: c.maxMembers(&g.Settings),
		Handover: g.Settings.Handover, IdleExpiry: c.idleExpiry(g),
	})
	c.control().GroupConfigured(g.ID)
	subs := c.groups.byID[g.ID].subs
	for _, handle := range slices.Sorted(maps.Keys(subs)) {
		c.paused().TellLease(&subs[handle].Subscription)
	}
}

// deleteGroup proposes the end of a group. Its members are told at once: nothing more of them may be proposed behind it.
func (c *Coordinator) deleteGroup(key groupKey, g *metadata.Group, done func(err error)) error {
	why := fmt.Errorf("group %.64q was deleted: SUB again to recreate it: %w", g.Name, protocol.CodeUnknownGroup)
	return c.removeGroup(key, g, why, done)
}

// removeGroup is deleteGroup with the error that the members get.
func (c *Coordinator) removeGroup(key groupKey, g *metadata.Group, why error, done func(err error)) error {
	id := g.ID
	err := c.proposeGroup(key, &metadata.GroupDeleted{Group: id}, func() error {
		c.groups.remove(c.groups.byID[id])
		c.control().GroupDeleted(id)
		c.recheckHolds(c.meta.Topic(key.topic).Name)
		return nil
	}, done)
	if err == nil {
		c.closeGroup(id, why)
	}
	return err
}

// closeGroups ends the groups of a topic that is being deleted; their members are told why.
func (c *Coordinator) closeGroups(t *metadata.Topic) {
	for _, h := range c.groups.ofTopic(t.ID) {
		c.closeGroup(h.id, fmt.Errorf("topic %s was deleted: %w", t.Name, protocol.CodeUnknownTopic))
	}
}

// closeGroup ends a group for those who are its members or want to be; why wraps the code that they get.
func (c *Coordinator) closeGroup(id uint16, why error) {
	code, _ := protocol.CodeOf(why)
	if _, starting := c.groups.starting[id]; starting {
		c.groupStarted(id, why)
	}
	c.step(c.groups.byID[id], &group.Event{Kind: group.Close, Code: code, Text: port.ErrorText(why, code)})
}

// startGroups lets members into the groups whose starts are on record by now.
func (c *Coordinator) startGroups() {
	order := c.groups.startOrder
	c.groups.startOrder = nil
	kept := order[:0]
	for _, id := range order {
		switch _, waiting := c.groups.starting[id]; {
		case !waiting:
		case c.control().GroupStarted(id):
			c.groupStarted(id, nil)
		default:
			kept = append(kept, id)
		}
	}
	c.groups.startOrder = append(kept, c.groups.startOrder...)
}

// mustStart has SUBs of a group wait until it has started.
func (g *groupHosts) mustStart(id uint16) {
	g.starting[id] = nil
	g.startOrder = append(g.startOrder, id)
}

// groupStarted goes on with what waited for a group's start; err tells why there is none.
func (c *Coordinator) groupStarted(id uint16, err error) {
	waiting := c.groups.starting[id]
	delete(c.groups.starting, id)
	c.groupUsed(id) // nobody could join until now
	for _, f := range waiting {
		f(err)
	}
}

// groupDeclaration is the part of a DECLARE that is about a group.
type groupDeclaration struct {
	wish groupWish
	// update: the settings replace those of the group.
	update bool
}

// decodeGroup reads what a DECLARE says about a group.
func decodeGroup(m *protocol.Declare) (*groupDeclaration, error) {
	if err := protocol.ValidateGroup(m.Group); err != nil {
		return nil, err
	}
	g := &groupDeclaration{wish: groupWish{name: string(m.Group), policy: m.StartPolicy}, update: m.Flags&protocol.DeclareFlagUpdate != 0}
	var err error
	switch {
	case m.Flags&protocol.DeclareFlagMerge != 0:
		g.wish.named, err = metadata.ParseGroupPatch(m.Settings)
	case m.Flags&protocol.DeclareFlagSettings != 0:
		err = g.wish.parseSettings(m.Settings)
	}
	return g, err
}

// declareGroup handles the DECLARE of a group, now or when the change of the group that is in flight is committed.
func (c *Coordinator) declareGroup(d *declaration) {
	if err := c.startDeclareGroup(d); err != nil {
		c.declared(d, nil, false, err)
	}
}

// startDeclareGroup does what a DECLARE of a group asks for, and answers it unless there is an error.
func (c *Coordinator) startDeclareGroup(d *declaration) error {
	t := c.meta.TopicByName(d.name)
	if t == nil || c.topics.deleting[t.ID] {
		return c.missing(unknownTopic(d.name))
	}
	if err := t.CheckSameTopic(d.partitions, nil); err != nil {
		return err
	}
	w, key, decl, topic := &d.group.wish, groupKey{d.group.wish.name, t.ID}, *d, *t
	again := func(err error) {
		switch {
		case err != nil:
			c.declared(&decl, nil, false, err)
		case c.asked(&decl):
			c.declareGroup(&decl)
		}
	}
	if c.afterChange(key, again) {
		return nil
	}
	g := c.meta.GroupByName(key.name, key.topic)
	done := func(err error) { c.declared(&decl, &topic, g != nil, err) }
	switch {
	case d.flags&protocol.DeclareFlagDelete != 0 && g == nil:
		done(c.missing(nil))
		return nil
	case d.flags&protocol.DeclareFlagDelete != 0:
		if err := c.definitions.checkDeletion(t, g); err != nil {
			return err
		}
		return c.deleteGroup(key, g, done)
	case g == nil && (d.group.update || d.flags&protocol.DeclareFlagLookup != 0):
		return c.missing(fmt.Errorf("group %.64q does not exist on topic %.64q: create it or subscribe first: %w", key.name, d.name, protocol.CodeUnknownGroup))
	case g == nil:
		return c.createGroup(key, w, func(err error) {
			if g := c.meta.GroupByName(key.name, key.topic); err == nil && g != nil {
				c.whenStarted(g.ID, func(err error) {
					if errors.Is(err, protocol.CodeUnknownGroup) || errors.Is(err, protocol.CodeUnknownTopic) {
						err = nil // it was made, and deleted since
					}
					done(err)
				})
				return
			}
			done(err)
		})
	case d.group.update:
		settings, err := changedGroupSettings(d, g)
		if err != nil {
			return err
		}
		if c.definitions.follows(t) && settings.Equal(&g.Settings) {
			done(nil)
			return nil
		}
		err = cmp.Or(g.CheckSetGroup(&settings), metadata.CheckNewTags(settings.Tags, g.Settings.Tags),
			c.definitions.checkChange(t))
		if err != nil {
			return err
		}
		return c.changeGroup(key, g, &settings, done)
	case d.flags&protocol.DeclareFlagDescribe != 0:
		c.describe(d, t, g.Settings.AppendJSON(nil))
		return nil
	default:
		if d.flags&protocol.DeclareFlagLookup == 0 {
			c.groupUsed(g.ID)
			c.definitions.credit(c.refs[d.ref].client, t, g.Name)
		}
		done(c.checkSameGroup(w, g))
		return nil
	}
}

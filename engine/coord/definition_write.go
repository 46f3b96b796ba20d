package coord

import (
	"cmp"
	"fmt"

	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/internal/definition"
	"github.com/mortarmq/mortarmq/protocol"
)

// maxDefinitionSteps is the most steps that a target needs: give up the authority, delete, change, stamp.
const maxDefinitionSteps = 4

// definitionWrite takes a share to a target, one step at a time. Other changes of the topic wait or are refused until
// it ends.
type definitionWrite struct {
	c      *Coordinator
	ref    uint64 // in Coordinator.refs
	topic  *metadata.Topic
	target *metadata.Target
	// whole: the target is the whole definition, which confirms the held trims up to trim.
	whole bool
	trim  uint64
	// newGroup is the group of a write with protocol.DefinitionNewGroup.
	newGroup string

	steps   int
	pending int // proposals of the current step
	changed bool
	err     error
}

func (w *definitionWrite) start() {
	w.c.topics.waiting[w.topic.Name], w.c.definitions.writing[w.topic.ID] = nil, true
	w.next()
}

// next proposes the next step, or ends the write.
func (w *definitionWrite) next() {
	c, t := w.c, w.topic
	step := c.meta.NextStep(t, w.target)
	if w.steps++; step != nil && w.steps > maxDefinitionSteps {
		w.err = fmt.Errorf("topic %.64q cannot store this definition as it is: %w", t.Name, protocol.CodeInvalidRoute)
	}
	if step == nil || w.err != nil {
		w.end()
		return
	}
	w.changed = w.changed || step.Redefines()
	w.pending++
	defer w.done(nil)
	for _, g := range step.Delete {
		w.proposed(c.deleteGroup(groupKey{g.Name, t.ID}, g, w.done))
	}
	for _, g := range step.Replace { // its members may mean the new group, so they are not told that it is gone
		why := fmt.Errorf("group %.64q was created again: SUB again: %w", g.Name, protocol.CodeUnknownMember)
		w.proposed(c.removeGroup(groupKey{g.Name, t.ID}, g, why, w.done))
	}
	for _, g := range step.Create {
		wish := groupWish{name: g.Name, policy: protocol.StartEarliest, settings: &g.Settings}
		w.proposed(c.proposeNewGroup(groupKey{g.Name, t.ID}, &wish, w.done))
	}
	for _, g := range step.Change {
		w.proposed(c.changeGroup(groupKey{g.Name, t.ID}, c.meta.GroupByName(g.Name, t.ID), &g.Settings, w.done))
	}
	if step.Settings != nil {
		w.proposed(c.propose(&metadata.TopicChanged{Topic: t.ID, Settings: *step.Settings}, func() {
			c.definitions.trims.drop(t.ID)
			c.retention.next = 0
			c.enforceKeyLimit(t)
			w.done(nil)
		}, w.done))
	}
	if m := step.Stamp; m != nil {
		w.proposed(c.propose(m, func() {
			for _, g := range m.Groups { // they were reservations
				c.configureGroup(c.meta.Group(g.Group))
			}
			w.done(nil)
		}, w.done))
	}
}

// proposed notes the result of proposing a mutation, whose callback is done.
func (w *definitionWrite) proposed(err error) {
	if w.err = cmp.Or(w.err, err); err == nil {
		w.pending++
	}
}

func (w *definitionWrite) done(err error) {
	w.err = cmp.Or(w.err, err)
	if w.pending--; w.pending == 0 {
		w.next()
	}
}

func (w *definitionWrite) end() {
	c, d, t := w.c, &w.c.definitions, w.topic
	delete(d.writing, t.ID)
	if p, waits := c.refs[w.ref]; waits {
		delete(c.refs, w.ref)
		err := w.err
		if err == nil {
			d.credit(p.client, t, w.newGroup)
			err = d.respond(p, definition.Result{Changed: w.changed})
		}
		if err != nil {
			c.refuseErr(p.client, p.req, p.op, err)
		}
	}
	c.resume(t.Name)
	if w.whole && w.err == nil {
		d.deliveries.confirm(t)
		d.trims.release(t, w.trim)
	}
}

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

// definitionWrite changes a share's settings and groups, one step at a time, until they match a target. Other changes
// of the topic wait or are refused until it ends.
type definitionWrite struct {
	ref    uint64 // of the parked request
	topic  *metadata.Topic
	target *metadata.Target
	// isWhole is set if the target is the whole definition, which confirms the held trims up to the number
	// confirmedTrim.
	isWhole       bool
	confirmedTrim uint64
	// newGroup is the group of a write with protocol.DefinitionNewGroup.
	newGroup string

	steps   int
	pending int // proposals of the current step
	changed bool
	err     error
}

// countProposal records the result of proposing one of a step's mutations.
func (w *definitionWrite) countProposal(err error) {
	w.err = cmp.Or(w.err, err)
	if err == nil {
		w.pending++
	}
}

// nextStep proposes a write's next step, or ends the write.
func (d *definitionHandler) nextStep(w *definitionWrite) {
	t := w.topic
	step := d.meta.NextStep(t, w.target)
	w.steps++
	if step != nil && w.steps > maxDefinitionSteps {
		w.err = fmt.Errorf("topic %.64q cannot store this definition as it is: %w", t.Name, protocol.CodeInvalidRoute)
	}
	if step == nil || w.err != nil {
		d.endWrite(w)
		return
	}
	done := func(err error) {
		w.err = cmp.Or(w.err, err)
		w.pending--
		if w.pending == 0 {
			d.nextStep(w)
		}
	}
	w.changed = w.changed || step.Redefines()
	w.pending++
	defer done(nil)
	for _, g := range step.Delete {
		w.countProposal(d.groups.delete(g, done))
	}
	for _, g := range step.Replace { // its members may mean the new group, so they are not told that it is gone
		why := fmt.Errorf("group %.64q was created again: SUB again: %w", g.Name, protocol.CodeUnknownMember)
		w.countProposal(d.groups.deleteWithReason(g, why, done))
	}
	for _, g := range step.Create {
		spec := groupSpec{name: g.Name, policy: protocol.StartEarliest, settings: &g.Settings}
		w.countProposal(d.groups.create(t.ID, &spec, done))
	}
	for _, g := range step.Change {
		w.countProposal(d.groups.changeSettings(d.meta.GroupByName(g.Name, t.ID), &g.Settings, done))
	}
	if step.Settings != nil {
		w.countProposal(d.log.propose(&metadata.TopicChanged{Topic: t.ID, Settings: *step.Settings}, func(err error) {
			if err == nil {
				d.retention.unconfirmed.dropTopic(t.ID)
				d.retention.checkSoon()
				d.members.enforceKeyLimit(t)
			}
			done(err)
		}))
	}
	if m := step.Stamp; m != nil {
		w.countProposal(d.log.propose(m, func(err error) {
			if err == nil {
				for _, g := range m.Groups { // they were reservations
					d.members.applySettings(d.meta.Group(g.Group))
				}
			}
			done(err)
		}))
	}
}

func (d *definitionHandler) endWrite(w *definitionWrite) {
	t := w.topic
	delete(d.shares.definitionInFlight, t.ID)
	if from, ok := d.sessions.unpark(w.ref); ok {
		err := w.err
		if err == nil {
			d.shares.recordCreator(from.client, t, w.newGroup)
			err = d.respond(from, definition.Result{Changed: w.changed})
		}
		if err != nil {
			d.sessions.refuse(from, err)
		}
	}
	d.changes.finish(t.Name)
	if w.isWhole && w.err == nil {
		d.heldDeliveries.confirmTopic(t)
		d.retention.startConfirmedTrims(t, w.confirmedTrim)
	}
}

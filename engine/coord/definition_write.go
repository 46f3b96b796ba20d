package coord

import (
	"cmp"
	"fmt"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/internal/definition"
	"github.com/mortarmq/mortarmq/protocol"
)

// maxDefinitionSteps is the most steps that a definitionWrite should need: giving up the role of authority, deleting
// groups, changing settings and groups, and recording the definition's version.
const maxDefinitionSteps = 4

// definitionWrite changes the local settings and groups of a spread topic, one step at a time, until they match a
// target. Other changes of the topic wait or are refused until the write ends.
type definitionWrite struct {
	parkedRequestKey uint64 // the request's key in sessions.parkedRequests
	topic            *metadata.Topic
	target           *metadata.Target
	// isWholeDefinition is set if the target is the whole definition. Such a write also confirms the topic's
	// unconfirmedTrims whose numbers are at most confirmedTrimNumber.
	isWholeDefinition   bool
	confirmedTrimNumber uint64
	// newGroupName is the name of the group that the write creates, if its scope is protocol.DefinitionNewGroup.
	newGroupName string

	stepCount            int
	pendingProposalCount int // the current step's proposals that have not completed
	definitionChanged    bool
	err                  error
}

// recordProposalResult records the result of proposing one mutation. It counts the proposal as pending if err is nil,
// and otherwise keeps the first error.
func (w *definitionWrite) recordProposalResult(err error) {
	w.err = cmp.Or(w.err, err)
	if err == nil {
		w.pendingProposalCount++
	}
}

// proposeNextStep proposes a write's next step, or ends the write.
func (d *definitionHandler) proposeNextStep(w *definitionWrite) {
	t := w.topic
	step := d.meta.NextStep(t, w.target)
	w.stepCount++
	if step != nil && w.stepCount > maxDefinitionSteps {
		w.err = fmt.Errorf("topic %.64q cannot store this definition as it is: %w", t.Name, protocol.CodeInvalidRoute)
	}
	if step == nil || w.err != nil {
		d.endWrite(w)
		return
	}
	done := func(err error) {
		w.err = cmp.Or(w.err, err)
		w.pendingProposalCount--
		if w.pendingProposalCount == 0 {
			d.proposeNextStep(w)
		}
	}
	w.definitionChanged = w.definitionChanged || step.Redefines()
	w.pendingProposalCount++
	defer done(nil)
	for _, g := range step.Delete {
		w.recordProposalResult(d.groupCatalog.delete(g, done))
	}
	for _, g := range step.Replace {
		// The group is replaced by a new one of the same name, which its members may want. They are therefore told to
		// subscribe again, and not that the group was deleted.
		why := fmt.Errorf("group %.64q was created again: SUB again: %w", g.Name, protocol.CodeUnknownMember)
		w.recordProposalResult(d.groupCatalog.deleteWithReason(g, why, done))
	}
	for _, g := range step.Create {
		spec := groupSpec{name: g.Name, startPolicy: protocol.StartEarliest, settings: &g.Settings}
		w.recordProposalResult(d.groupCatalog.create(t.ID, &spec, done))
	}
	for _, g := range step.Change {
		w.recordProposalResult(d.groupCatalog.changeSettings(d.meta.GroupByName(g.Name, t.ID), &g.Settings, done))
	}
	if step.Settings != nil {
		w.recordProposalResult(
			d.metaLog.propose(&metadata.TopicChanged{Topic: t.ID, Settings: *step.Settings}, func(err error) {
				if err == nil {
					d.retention.unconfirmedTrims.dropTopic(t.ID)
					d.retention.scheduleCheckNow()
					d.membership.enforceKeySizeLimit(t)
				}
				done(err)
			}))
	}
	if m := step.Stamp; m != nil {
		w.recordProposalResult(d.metaLog.propose(m, func(err error) {
			if err == nil {
				for _, g := range m.Groups { // these groups have joined the definition, and may now deliver
					d.membership.applySettings(d.meta.Group(g.Group))
				}
			}
			done(err)
		}))
	}
}

func (d *definitionHandler) endWrite(w *definitionWrite) {
	t := w.topic
	delete(d.spreadRules.topicsBeingRedefined, t.ID)
	if from, ok := d.sessions.unpark(w.parkedRequestKey); ok {
		err := w.err
		if err == nil {
			d.spreadRules.grantCreatorRights(from.client, t, w.newGroupName)
			err = d.respond(from, definition.Result{Changed: w.definitionChanged})
		}
		if err != nil {
			d.sessions.refuse(from, err)
		}
	}
	d.changes.endAndResumeWaiters(t.Name)
	if w.isWholeDefinition && w.err == nil {
		d.heldDeliveries.releaseTopic(t)
		d.retention.startConfirmedTrims(t, w.confirmedTrimNumber)
	}
}

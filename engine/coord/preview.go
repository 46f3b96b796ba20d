package coord

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// maxPreviews is how many previews may be in progress.
const maxPreviews = 16

// previewer serves PREVIEW. It has the components of the catalog check and plan a change, and the delivery loops count
// the effect of that plan. A preview neither waits for a change of its topic nor delays one.
type previewer struct {
	catalog           *catalog
	postToCoordinator func(func()) // runs a function on the coordinator's goroutine
	activeCount       int
}

// preview is a PREVIEW in progress.
type preview struct {
	*previewer
	request *declareRequest
	topic   *metadata.Topic

	// These become part of the result.
	refusal  error
	heldBack uint64
	risks    []metadata.Risk
	// incomplete is set if the count may leave out the effect of the newest messages.
	incomplete bool
}

func (p *previewer) handle(from pendingRequest, payload []byte) error {
	var m protocol.Preview
	if err := m.Decode(payload); err != nil {
		return err
	}
	if p.activeCount >= maxPreviews {
		return fmt.Errorf("%d previews are in progress: try again later: %w", maxPreviews, protocol.CodeBackpressure)
	}
	p.activeCount++
	sessions, change := p.catalog.sessions, &m.Change
	v := &preview{previewer: p, request: &declareRequest{
		sessions: sessions, parkedRequestKey: sessions.park(from), topicName: string(change.Topic),
		partitionCount: change.Partitions, flags: change.Flags | protocol.DeclareFlagDryRun, purgeBounds: change.Bounds,
	}}
	if len(m.Ranges) > 0 {
		v.request.flags |= protocol.DeclareFlagLookup
	}
	if err := v.start(&m); err != nil {
		v.respond(nil, err)
	}
	return nil
}

// start begins the preview. Unless it returns an error, respond is called, now or later.
func (v *preview) start(m *protocol.Preview) error {
	c, d := v.catalog, v.request
	err := cmp.Or(d.parse(&m.Change), c.nodeStatus.checkReadable(), d.validateName(), c.spreadRules.checkDeclaration(d))
	if err != nil {
		return err
	}
	v.topic = c.meta.TopicByName(d.topicName)
	if err := v.checkTopic(); err != nil {
		return err
	}
	switch {
	case len(m.Ranges) > 0:
		v.loops().Ranges(v.topic, m.Ranges, v.counted)
	case d.groupSpec != nil && d.hasFlag(protocol.DeclareFlagUpdate):
		return v.startGroupUpdate()
	case d.groupSpec != nil:
		return v.startGroupChange(m.Change.Reset)
	case d.hasFlag(protocol.DeclareFlagDelete):
		v.loops().TopicDeletion(v.topic, v.counted)
	case d.hasFlag(protocol.DeclareFlagPurge):
		return v.startPurge()
	default:
		return v.startUpdate()
	}
	return nil
}

// checkTopic fails unless this node leads and the topic exists. Call it again after each wait.
func (v *preview) checkTopic() error {
	c, t := v.catalog, v.topic
	if t == nil || c.meta.Topic(t.ID) != t || c.changes.deletingTopicIDs[t.ID] {
		return c.nodeStatus.notFoundError(errUnknownTopic(v.request.topicName))
	}
	return c.nodeStatus.checkLeader()
}

func (v *preview) loops() delivery.Previews { return v.catalog.loopPauser.ensurePaused().Previews() }

func (v *preview) startGroupChange(reset protocol.Reset) error {
	groups := v.catalog.groupCatalog
	g, err := groups.findRunning(v.topic, v.request.groupSpec.name)
	if err != nil {
		return err
	}
	if v.request.hasFlag(protocol.DeclareFlagReset) {
		v.refusal = groups.checkResetWithMembers(g, reset)
		v.loops().Reset(g.ID, reset, v.counted)
		return nil
	}
	if err := checkDeletable(v.topic, g); err != nil {
		return err
	}
	v.loops().GroupDeletion(g.ID, v.counted)
	return nil
}

func (v *preview) startPurge() error {
	purger, d := v.catalog.purger, v.request
	if err := purger.checkRequest(d, v.topic); err != nil {
		return err
	}
	purger.resolveBounds(d, v.topic, func(err error) {
		var plan delivery.PurgePlan
		if err = cmp.Or(err, v.checkTopic()); err == nil {
			plan, err = v.catalog.loopPauser.ensurePaused().PlanPurge(v.topic, d.purgeBounds)
		}
		if err != nil {
			v.respond(nil, err)
			return
		}
		v.heldBack = plan.HeldBack
		v.loops().Purge(v.topic, plan.Trims, v.counted)
	})
	return nil
}

// startUpdate previews the retention check that follows a change of the topic's settings.
func (v *preview) startUpdate() error {
	settings, err := v.catalog.checkedSettings(v.request, v.topic)
	if err != nil {
		return err
	}
	was := v.topic.Settings
	v.risks = append(was.Risks(settings, v.topic.Name), was.DurabilityRisks(settings)...)
	changed := *v.topic
	changed.Settings = settings
	return v.catalog.retention.findExpired(&changed, func(scans []*wal.Expiry) {
		if err := v.checkTopic(); err != nil {
			v.respond(nil, err)
			return
		}
		v.incomplete = slices.ContainsFunc(scans, func(e *wal.Expiry) bool { return e.Incomplete })
		v.loops().Expiry(&changed, scans, v.counted)
	})
}

// startGroupUpdate previews a change of a group's settings.
func (v *preview) startGroupUpdate() error {
	groups := v.catalog.groupCatalog
	g, err := groups.findRunning(v.topic, v.request.groupSpec.name)
	if err != nil {
		return err
	}
	settings, err := groups.checkedSettings(v.request, g)
	if err != nil {
		return err
	}
	v.risks = g.Settings.Risks(&settings)
	if slices.ContainsFunc(v.risks, metadata.Risk.SkipsMessages) {
		v.loops().GroupUpdate(g.ID, &settings, v.counted)
	} else {
		v.respond(&protocol.PreviewResult{Groups: []protocol.GroupEffect{{Group: g.Name}}}, nil)
	}
	return nil
}

// counted is a delivery.PreviewDone.
func (v *preview) counted(result *protocol.PreviewResult, err error) {
	v.postToCoordinator(func() { v.respond(result, cmp.Or(err, v.checkTopic())) })
}

func (v *preview) respond(result *protocol.PreviewResult, err error) {
	v.activeCount--
	c, d := v.catalog, v.request
	d.respondIfError(err)
	from, awaited := c.sessions.unpark(d.parkedRequestKey)
	if !awaited {
		return
	}
	result.HeldBack, result.Compacts = v.heldBack, slices.ContainsFunc(v.risks, metadata.Risk.Compacts)
	result.Approximate = result.Approximate || v.incomplete
	for _, risk := range v.risks {
		result.Risks = append(result.Risks, risk.Effect)
	}
	if code, refused := protocol.CodeOf(v.refusal); refused {
		result.Refusal = port.ErrorText(v.refusal, code)
	}
	if d.hasFlag(protocol.DeclareFlagPurge) {
		result.Starts = c.purger.startsAfter(d, v.topic)
	}
	slices.SortFunc(result.Starts, func(a, b protocol.PurgeBound) int { return cmp.Compare(a.Partition, b.Partition) })
	for i := range result.Groups {
		if g := c.meta.GroupByName(result.Groups[i].Group, v.topic.ID); g != nil {
			result.Groups[i].Members = uint32(len(g.Members))
		}
	}
	c.sessions.respond(from, result.AppendOK(c.sessions.frameBuffer()))
}

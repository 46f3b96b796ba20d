package coord

import (
	"bytes"
	"cmp"
	"fmt"
	"strings"

	"github.com/mortarmq/mortarmq/engine/internal/delivery"
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/protocol"
)

// topicChanges are the creations and deletions of topics that are proposed and not committed.
type topicChanges struct {
	// waiting holds, by topic name, the requests that came while a change of that topic was in flight; they are handled
	// when it is committed. The key is there as long as the change is.
	waiting map[string][]declaration
	// creating and partitions count proposed topics, which have their ids already.
	creating   int
	partitions int
	// deleting holds the ids of topics whose deletion is in flight: nobody may subscribe any more.
	deleting map[uint16]bool
	// routes is what the proposed routes add to the stored ones.
	routes metadata.RouteUsage
}

func newTopicChanges() topicChanges {
	return topicChanges{waiting: make(map[string][]declaration), deleting: make(map[uint16]bool)}
}

// declaration is a decoded DECLARE or SET_ROUTE with a copy of what it names, or a topic that the broker itself wants.
type declaration struct {
	ref        uint64 // in Coordinator.refs as long as it is not answered
	name       string
	partitions uint16
	flags      uint16
	settings   *metadata.TopicSettings
	patch      metadata.Patch    // the settings that were named; with MERGE, settings is nil
	group      *groupDeclaration // it is about a group of the topic
	route      *routeChange      // it is a SET_ROUTE
	// system is called with the result instead of an answer to client.
	system func(topic uint16, err error)
}

func (c *Coordinator) handleDeclare(r *Request, payload []byte) {
	var d protocol.Declare
	if err := d.Decode(payload); err != nil {
		c.refuseErr(r.Client, r.Req, r.Op, err)
		return
	}
	if d.Flags&protocol.DeclareFlagFinalize != 0 {
		c.handleFinalize(r)
		return
	}
	if d.Flags&protocol.DeclareFlagIncarnation != 0 {
		c.handleIncarnation(r, string(d.Topic))
		return
	}
	if d.Flags&protocol.DeclareFlagReset != 0 {
		c.handleReset(r, &d)
		return
	}
	ref := c.reference(pendingRequest{client: r.Client, req: r.Req, op: r.Op})
	decl := declaration{ref: ref, name: string(d.Topic), partitions: d.Partitions, flags: d.Flags}
	if d.Flags&protocol.DeclareFlagGroup != 0 {
		g, err := decodeGroup(&d)
		if err != nil {
			c.declared(&decl, nil, false, err)
			return
		}
		decl.group = g
		c.declare(decl)
		return
	}
	if d.Flags&(protocol.DeclareFlagMerge|protocol.DeclareFlagSettings) != 0 {
		var err error
		if decl.patch, err = metadata.ParseTopicPatch(d.Settings); err != nil {
			c.declared(&decl, nil, false, err)
			return
		}
	}
	if d.Flags&(protocol.DeclareFlagMerge|protocol.DeclareFlagSettings) == protocol.DeclareFlagSettings {
		s, err := metadata.ParseTopicSettings(d.Settings)
		if err != nil {
			c.declared(&decl, nil, false, err)
			return
		}
		decl.settings = &s
	}
	c.declare(decl)
}

// ensureSystemTopic creates one of the broker's own topics, whose names start with '$', unless it exists with that
// partition count. done is called once, possibly before this returns; its error wraps a code.
func (c *Coordinator) ensureSystemTopic(name string, partitions uint16, done func(topic uint16, err error)) {
	c.declare(declaration{name: name, partitions: partitions, system: done})
}

// declare handles a declaration, now or when the change of the topic that is in flight is committed.
func (c *Coordinator) declare(d declaration) {
	if err := c.servable(); err != nil {
		c.declared(&d, nil, false, err)
		return
	}
	lookup := d.flags&protocol.DeclareFlagLookup != 0
	if err := validateName(&d, lookup || d.group != nil); err != nil {
		c.declared(&d, nil, false, err)
		return
	}
	if queue, busy := c.topics.waiting[d.name]; busy && !lookup {
		c.topics.waiting[d.name] = append(queue, d)
		return
	}
	if err := c.checkDeclaration(&d); err != nil {
		c.declared(&d, nil, false, err)
		return
	}
	switch t := c.meta.TopicByName(d.name); {
	case d.route != nil:
		c.setRoute(&d, t)
	case d.group != nil:
		c.declareGroup(&d)
	case d.flags&protocol.DeclareFlagDelete != 0:
		c.deleteTopic(&d, t)
	case d.flags&protocol.DeclareFlagPurge != 0:
		c.purgeTopic(&d, t)
	case d.flags&protocol.DeclareFlagUpdate != 0:
		c.changeTopic(&d, t)
	case t != nil && lookup && c.topics.deleting[t.ID], t == nil && lookup:
		c.declared(&d, nil, false, c.missing(unknownTopic(d.name)))
	case t != nil && d.flags&protocol.DeclareFlagDescribe != 0:
		c.describe(&d, t, t.Settings.AppendJSON(nil))
	case t != nil:
		c.declared(&d, t, true, t.CheckSameTopic(d.partitions, d.settings))
	default:
		c.createTopic(&d)
	}
}

// validateName checks the name: those of system topics are for lookups and for the broker itself. Dead letters may be deleted.
func validateName(d *declaration, lookup bool) error {
	switch {
	case d.system == nil && d.name == delivery.TimerTopic:
		return protocol.ValidateTopic([]byte(d.name))
	case lookup || d.system != nil:
		return protocol.ValidateLookup([]byte(d.name))
	case d.flags&(protocol.DeclareFlagDelete|protocol.DeclareFlagUpdate|protocol.DeclareFlagPurge) != 0:
		return protocol.ValidateDelete([]byte(d.name))
	}
	return protocol.ValidateTopic([]byte(d.name))
}

// unknownTopic is the refusal of a lookup; its text names the command that helps.
func unknownTopic(name string) error {
	return fmt.Errorf("topic %.64q does not exist: create it first (mortarmq topics create NAME): %w", name, protocol.CodeUnknownTopic)
}

func (c *Coordinator) createTopic(d *declaration) {
	if d.partitions == 0 {
		d.partitions = uint16(c.opts.PartitionDefaultCount)
	}
	check := c.meta.CheckCreateTopic
	if d.system != nil {
		check = c.meta.CheckCreateSystemTopic
	}
	err := check(d.name, d.partitions, c.topics.creating, c.topics.partitions)
	if err == nil {
		err = c.checkRetention(d.settings)
	}
	if err == nil {
		err = c.checkTopicFeatures(d.settings)
	}
	var id uint16
	if err == nil {
		id, err = c.allocateTopicID(d.name)
	}
	if err != nil {
		c.declared(d, nil, false, err)
		return
	}
	m := &metadata.TopicCreated{Topic: id, Partitions: d.partitions, Name: d.name}
	if d.settings != nil {
		m.Settings = *d.settings
	}
	decl := *d
	done := func(err error) {
		c.topics.creating--
		delete(c.ids.proposed, id)
		c.topics.partitions -= int(m.Partitions)
		c.declared(&decl, c.meta.Topic(m.Topic), false, err)
		c.resume(m.Name)
	}
	if err := c.proposeFor(d, m, done); err != nil {
		c.declared(d, nil, false, err)
		return
	}
	c.topics.creating++
	c.ids.proposed[id] = true
	c.topics.partitions += int(m.Partitions)
	c.topics.waiting[m.Name] = nil
}

// changeTopic gives t, the topic that d names (nil: there is none), other settings.
func (c *Coordinator) changeTopic(d *declaration, t *metadata.Topic) {
	if t == nil {
		c.declared(d, nil, false, c.missing(unknownTopic(d.name)))
		return
	}
	settings, err := c.changedTopicSettings(d, t)
	if err == nil {
		err = cmp.Or(t.CheckSameTopic(d.partitions, nil), t.CheckChange(settings))
	}
	if err == nil {
		err = c.checkTopicFeatures(&settings)
	}
	if err == nil && !c.opts.KnowRetention() { // nor the change itself
		err = c.checkRetention(&metadata.TopicSettings{Retention: metadata.Retention{Ms: 1}})
	}
	if err == nil && c.definitions.follows(t) {
		if bytes.Equal(settings.AppendJSON(nil), t.Settings.AppendJSON(nil)) {
			c.declared(d, t, true, nil)
			return
		}
		err = c.definitions.checkChange(t)
	}
	if err != nil {
		c.declared(d, nil, false, err)
		return
	}
	decl, was := *d, *t
	done := func(err error) {
		c.retention.next = 0
		c.enforceKeyLimit(t)
		c.declared(&decl, &was, true, err)
		c.resume(was.Name)
	}
	if err := c.propose(&metadata.TopicChanged{Topic: t.ID, Settings: settings}, func() { done(nil) }, done); err != nil {
		c.declared(d, nil, false, err)
		return
	}
	c.topics.waiting[t.Name] = nil
}

// deleteTopic deletes t, the topic that d names (nil: there is none, which is fine too).
func (c *Coordinator) deleteTopic(d *declaration, t *metadata.Topic) {
	if t == nil {
		c.declared(d, nil, false, c.missing(nil))
		return
	}
	if isLetterTopic(t.Name) && !c.paused().LetGo(t) {
		c.declared(d, nil, false, fmt.Errorf("dead-letter messages are being written to topic %.64q: retry the deletion shortly: %w", t.Name, protocol.CodeBackpressure))
		return
	}
	decl, was := *d, *t
	done := func(err error) {
		delete(c.topics.deleting, was.ID)
		if err == nil {
			c.topicDeleted(was.ID)
			c.recheckHolds(was.Name)
		}
		c.declared(&decl, &was, true, err)
		c.resume(was.Name)
	}
	if err := c.proposeFor(d, &metadata.TopicDeleted{Topic: t.ID}, done); err != nil {
		c.declared(d, nil, false, err)
		return
	}
	c.topics.waiting[t.Name] = nil
	c.topics.deleting[t.ID] = true
	// Nothing about the topic's groups may be proposed behind its deletion, so they end here.
	c.closeGroups(t)
}

// topicDeleted forgets a topic whose deletion is committed.
func (c *Coordinator) topicDeleted(topic uint16) {
	for _, h := range c.groups.ofTopic(topic) {
		c.groups.remove(h)
		c.control().GroupDeleted(h.id)
	}
	c.control().TopicDeleted(topic)
	delete(c.retention.limits, topic) // a search in progress must not trim the next topic with this id
	c.definitions.forget(topic)
	c.store.DropTopic(topic)
}

// resume handles the requests that waited for a change of the topic, until one of them begins another change: the others
// wait for that one.
func (c *Coordinator) resume(name string) {
	queue := c.topics.waiting[name]
	delete(c.topics.waiting, name)
	for len(queue) > 0 {
		if later, busy := c.topics.waiting[name]; busy {
			c.topics.waiting[name] = append(queue, later...)
			return
		}
		d := queue[0]
		queue = queue[1:]
		if c.asked(&d) {
			c.declare(d)
		}
	}
}

// asked tells whether somebody waits for the answer to a declaration still: it may have been refused meanwhile, see freeze.
func (c *Coordinator) asked(d *declaration) bool {
	_, waits := c.refs[d.ref]
	return waits || d.system != nil
}

// declared answers a declaration, if it is still asked: with the topic (nil after the deletion of one that did not exist), or
// with err.
func (c *Coordinator) declared(d *declaration, t *metadata.Topic, existed bool, err error) {
	var result protocol.DeclareResult
	if t != nil {
		result = protocol.DeclareResult{TopicID: t.ID, Partitions: t.Partitions, Existed: existed}
	}
	if d.system != nil {
		d.system(result.TopicID, err)
		return
	}
	p, waits := c.refs[d.ref]
	delete(c.refs, d.ref)
	switch {
	case !waits:
	case err != nil:
		c.refuseErr(p.client, p.req, p.op, err)
	default:
		if d.route != nil {
			c.frame = protocol.AppendOKEmpty(c.frame[:0], p.op)
		} else {
			c.frame = result.AppendOK(c.frame[:0])
		}
		p.client.Complete(p.req, c.frame)
		c.flushLater(p.client)
	}
}

// isLetterTopic tells whether a topic of this name holds dead letters.
func isLetterTopic(name string) bool { return strings.HasPrefix(name, protocol.DLQPrefix) }

package coord

import (
	"fmt"
	"strings"

	"github.com/mortarmq/mortarmq/engine/internal/delivery"
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/protocol"
)

// declaration is a decoded DECLARE or SET_ROUTE, or the broker's own request for a topic. It borrows no memory.
type declaration struct {
	// A client's request is parked in sessions under ref. The broker's own gets its result through systemDone.
	sessions   *sessions
	ref        uint64
	systemDone func(topic uint16, err error)

	name       string
	partitions uint16
	flags      uint16
	settings   *metadata.TopicSettings // nil with MERGE
	patch      metadata.Patch          // the settings that the request names
	group      *groupSpec              // set if it is about a group of the topic
	bounds     []protocol.PurgeBound   // of a purge
	route      *routeChange            // set for a SET_ROUTE
}

// hasFlag reports whether any of the flags is set.
func (d *declaration) hasFlag(flags uint16) bool { return d.flags&flags != 0 }

// parse reads the group and the settings of a DECLARE.
func (d *declaration) parse(m *protocol.Declare) (err error) {
	merge, complete := d.hasFlag(protocol.DeclareFlagMerge), d.hasFlag(protocol.DeclareFlagSettings)
	if d.hasFlag(protocol.DeclareFlagGroup) {
		d.group = &groupSpec{name: string(m.Group), policy: m.StartPolicy}
		switch err = protocol.ValidateGroup(m.Group); {
		case err != nil:
		case merge:
			d.group.patch, err = metadata.ParseGroupPatch(m.Settings)
		case complete:
			err = d.group.parseSettings(m.Settings)
		}
		return err
	}
	if merge || complete {
		d.patch, err = metadata.ParseTopicPatch(m.Settings)
	}
	if err == nil && complete && !merge {
		d.settings = new(metadata.TopicSettings)
		*d.settings, err = metadata.ParseTopicSettings(m.Settings)
	}
	return err
}

// validateName allows system topics only in lookups and for the broker itself. Dead-letter topics may also be changed.
func (d *declaration) validateName() error {
	switch {
	case d.systemDone == nil && delivery.IsHidden(d.name):
		return protocol.ValidateTopic([]byte(d.name))
	case d.hasFlag(protocol.DeclareFlagLookup) || d.group != nil || d.systemDone != nil:
		return protocol.ValidateLookup([]byte(d.name))
	case d.hasFlag(protocol.DeclareFlagDelete | protocol.DeclareFlagUpdate | protocol.DeclareFlagPurge |
		protocol.DeclareFlagGrow):
		return protocol.ValidateDelete([]byte(d.name))
	}
	return protocol.ValidateTopic([]byte(d.name))
}

// client returns who sent the request, or nil if it is the broker's own or already has a response.
func (d *declaration) client() Client { return d.sessions.parked[d.ref].client }

// isAwaited reports whether the result is still wanted. A freeze may have refused the request.
func (d *declaration) isAwaited() bool { return d.systemDone != nil || d.client() != nil }

// respond gives the result, if it is still wanted: err, or else the topic, which may be nil.
func (d *declaration) respond(t *metadata.Topic, existed bool, err error) {
	var result protocol.DeclareResult
	if t != nil {
		result = protocol.DeclareResult{TopicID: t.ID, Partitions: t.Partitions, Existed: existed}
	}
	if d.systemDone != nil {
		d.systemDone(result.TopicID, err)
		return
	}
	switch from, ok := d.sessions.unpark(d.ref); {
	case !ok:
	case err != nil:
		d.sessions.refuse(from, err)
	case d.route != nil:
		d.sessions.respondOK(from)
	default:
		d.sessions.respond(from, result.AppendOK(d.sessions.frameBuffer()))
	}
}

// respondIfError responds with err unless it is nil.
func (d *declaration) respondIfError(err error) {
	if err != nil {
		d.respond(nil, false, err)
	}
}

// respondWithSettings responds with the settings of t or of one of its groups.
func (d *declaration) respondWithSettings(t *metadata.Topic, settings []byte) {
	if from, ok := d.sessions.unpark(d.ref); ok {
		result := protocol.DescribeResult{DeclareResult: existingTopicResult(t), Settings: settings}
		d.sessions.respond(from, result.AppendOK(d.sessions.frameBuffer()))
	}
}

func existingTopicResult(t *metadata.Topic) protocol.DeclareResult {
	return protocol.DeclareResult{TopicID: t.ID, Partitions: t.Partitions, Existed: true}
}

func errUnknownTopic(name string) error {
	return fmt.Errorf("topic %.64q does not exist: create it first (mortarmq topics create NAME): %w",
		name, protocol.CodeUnknownTopic)
}

func errDeletedTopic(id uint16) error {
	return fmt.Errorf("topic id %d was deleted: DECLARE the topic again for a new id: %w",
		id, protocol.CodeUnknownTopic)
}

func isDeadLetterTopic(name string) bool { return strings.HasPrefix(name, protocol.DLQPrefix) }

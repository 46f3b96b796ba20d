package coord

import (
	"fmt"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/protocol"
)

// groupSpec is what a SUB or DECLARE says about the group that it names.
type groupSpec struct {
	name          string
	startPolicy   protocol.StartPolicy
	settings      *metadata.GroupSettings // nil if the request has no settings, or has the MERGE flag
	namedSettings metadata.Patch          // only the settings that the request sets explicitly
	// isBroadcast is set if the request is for a broadcast group. It must match the existing group, even if the request
	// has no settings. wantsWorkQueue is set if a SUB has the SHARED flag.
	isBroadcast, wantsWorkQueue bool
	// converts is set by the flag FORCE, which says that the group may be implicit although it is not marked.
	converts bool
	// isShareGroup is set if Kafka's listener creates the group, whose settings are then only Kafka's defaults.
	isSub, isShareGroup bool
}

// declares reports whether the request is the first declaration of g, and so gives g its settings. A mere subscription
// may not make the group drop messages that its other members expect.
func (w *groupSpec) declares(g *metadata.Group) bool {
	if s := w.settings; s == nil || (w.isSub && (len(s.Tags) > 0 || s.MaxAge != 0 || s.IdleExpiry != 0)) {
		return false
	}
	if g.Settings.Shared { // only the order cannot be set by an update
		return (g.Implicit || w.converts) && g.Settings.NeedsDeclaration(w.settings)
	}
	return len(w.namedSettings) > 0 && !w.isBroadcast && (g.Implicit || (w.converts && g.Settings.IsDefault()))
}

// groupSpecOf reads what a SUB says about its group. BROADCAST and SHARED are settings that have flags of their own.
func groupSpecOf(m *protocol.Sub) (*groupSpec, error) {
	w := &groupSpec{name: string(m.Group), startPolicy: m.StartPolicy, isSub: true}
	w.isBroadcast, w.wantsWorkQueue = m.Flags&protocol.SubFlagBroadcast != 0, m.Flags&protocol.SubFlagShared != 0
	if m.Flags&protocol.SubFlagSettings == 0 {
		return w, (&metadata.GroupSettings{Broadcast: w.isBroadcast, Shared: w.wantsWorkQueue}).Validate()
	}
	return w, w.parseSettings(m.Settings)
}

// parseSettings reads the complete settings of a SUB or DECLARE.
func (w *groupSpec) parseSettings(b []byte) error {
	s, err := metadata.ParseGroupSettings(b)
	if err != nil {
		return err
	}
	w.namedSettings, err = metadata.ParseGroupPatch(b)
	if err != nil {
		return err
	}
	s.Broadcast, s.Shared = s.Broadcast || w.isBroadcast, s.Shared || w.wantsWorkQueue
	w.settings, w.isBroadcast = &s, s.Broadcast
	return s.Validate()
}

// checkWorkQueueFlag checks that a SUB has the SHARED flag if and only if its group is a work queue. g is nil for a new
// group.
func (w *groupSpec) checkWorkQueueFlag(g *metadata.Group) error {
	shared := w.wantsWorkQueue || (w.settings != nil && w.settings.Shared)
	if g != nil && !w.declares(g) {
		shared = g.Settings.Shared
	}
	switch {
	case shared == w.wantsWorkQueue:
		return nil
	case shared:
		return fmt.Errorf("group %.64q is a shared group, which needs protocol version 2 and the SHARED flag: "+
			"upgrade the client or use another group: %w", w.name, protocol.CodeSharedGroup)
	}
	return fmt.Errorf("group %.64q is not a shared group: subscribe without SHARED, or as another group: %w",
		w.name, protocol.CodeGroupExistsMismatch)
}

package spread

import (
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/internal/definition"
	"github.com/mortarmq/mortarmq/internal/stat"
)

// lagging returns the shares whose settings or groups differ from those that are shown, which come from the first share
// that responded, and those whose retention waits.
func (m *merger) lagging(r stat.Route) (list []stat.Lagging) {
	var first *stat.Definition
	var firstGroup string
	for _, share := range r.Shares {
		t := m.of(r, share).topic
		if t == nil || t.Definition == nil {
			continue
		}
		if first == nil {
			first, firstGroup = t.Definition, share.ReplicaGroup
		}
		if reason := lagOf(t.Definition, first, firstGroup); reason != "" {
			list = append(list, stat.Lagging{ReplicaGroup: share.ReplicaGroup, Reason: reason})
		}
	}
	return list
}

func lagOf(s, first *stat.Definition, firstGroup string) string {
	switch {
	case s.Digest != first.Digest && s.Role == string(definition.Independent):
		return fmt.Sprintf("its settings or consumer groups differ from those in replica group %q; "+
			"see 'mortarctl status'", firstGroup)
	case s.Digest != first.Digest:
		return fmt.Sprintf("it has version %d of the topic's settings and consumer groups, and replica group %q has "+
			"version %d; if that lasts, see 'mortarctl status'", s.Version, firstGroup, first.Version)
	case s.RetentionWaitMs > 0:
		return fmt.Sprintf("its retention has waited %v for the controller to confirm the topic's definition; "+
			"see 'mortarctl status'", (time.Duration(s.RetentionWaitMs) * time.Millisecond).Round(time.Second))
	}
	return ""
}

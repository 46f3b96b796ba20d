package groups

import (
	"maps"

	"github.com/mortarmq/mortarmq/internal/importwire"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

// While a topic is being imported, only the offsets that the importer has copied lack a leader epoch. That
// distinguishes them from those that were committed here, which the importer must not overwrite.

// storedOffset returns the form in which the caller's commit is stored.
func storedOffset(c *api.Call, p partition, o committedOffset) committedOffset {
	if o.leaderEpoch < 0 && o.next >= 0 && c.ClientID != importwire.ClientID {
		if topic := p.findTopic(c.View.Registry); topic != nil && topic.Settings.Import.Copying() {
			o.leaderEpoch = int32(c.LeaderEpoch())
		}
	}
	return withDefaultEpoch(c.View.Registry, p, o)
}

// dropConflictingImports removes the importer's commits that would replace an offset that was committed here.
func dropConflictingImports(commits, stored map[partition]committedOffset) {
	maps.DeleteFunc(commits, func(p partition, _ committedOffset) bool {
		was, ok := stored[p]
		return ok && was.next >= 0 && was.leaderEpoch >= 0
	})
}

package groups

import (
	"maps"

	"github.com/mortarmq/mortarmq/internal/importwire"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

// While a topic is being imported, only the offsets that the importer has copied lack a leader epoch. That
// distinguishes them from the offsets that consumers have committed on this broker, which the importer must not
// overwrite.

// epochBeforeAnyRecord marks a consumer's commit that came without an epoch. Leader epochs begin at 1. With an epoch
// above that of the next record, a consumer that resumes from the offset would drop its commits.
const epochBeforeAnyRecord = 0

// offsetToStore returns the offset o as it is to be stored. It fills in a missing leader epoch if a client other than
// the importer commits in a topic that is being imported. See also withDefaultEpoch.
func offsetToStore(c *api.Call, p partition, o committedOffset) committedOffset {
	o = withDefaultEpoch(c.View.Registry, p, o)
	if o.leaderEpoch < 0 && o.nextOffset >= 0 && c.ClientID != importwire.ClientID {
		if topic := p.findTopic(c.View.Registry); topic != nil && topic.Settings.Import.Copying() {
			o.leaderEpoch = epochBeforeAnyRecord
		}
	}
	return o
}

// dropConflictingImports removes the importer's commits that would replace an offset that a consumer has committed on
// this broker.
func dropConflictingImports(commits, stored map[partition]committedOffset) {
	maps.DeleteFunc(commits, func(p partition, _ committedOffset) bool {
		was, ok := stored[p]
		return ok && was.nextOffset >= 0 && was.leaderEpoch >= 0
	})
}

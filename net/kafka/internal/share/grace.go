package share

import (
	"sync"
	"time"
)

// memberGracePeriod accounts for members that a new leader has not seen yet. Kafka stores a group's members, so after a
// change of leader they remain members until their sessions time out. This broker does not store them. It assumes
// instead that every group that existed before this node became leader may have members, for one session timeout.
type memberGracePeriod struct {
	startedAt time.Time
	// newGroups has the names of the existing groups that were created since this node became leader.
	newGroups sync.Map
}

func (g *memberGracePeriod) groupCreated(name string) { g.newGroups.Store(name, true) }

func (g *memberGracePeriod) groupDeleted(name string) { g.newGroups.Delete(name) }

// remaining returns how much longer an existing group may have unseen members, or 0.
func (g *memberGracePeriod) remaining(group string, sessionTimeout time.Duration) time.Duration {
	if _, isNew := g.newGroups.Load(group); isNew {
		return 0
	}
	return max(sessionTimeout-time.Since(g.startedAt), 0)
}

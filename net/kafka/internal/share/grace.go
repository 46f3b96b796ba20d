package share

import (
	"sync"
	"time"
)

// memberGracePeriod accounts for members that a new leader has not seen yet. Kafka stores a group's members, so after a
// change of leader they remain members until their sessions time out. This broker does not store them. It assumes
// instead that every group that existed before this node became leader may have members, for one session timeout.
type gracePeriod struct {
	startedAt time.Time
	// newGroups has the names of the existing groups that were created since this node became leader.
	created sync.Map
}

func (g *gracePeriod) groupCreated(name string) { g.created.Store(name, true) }

func (g *gracePeriod) groupDeleted(name string) { g.created.Delete(name) }

// remaining returns how much longer an existing group may have unseen members, or 0.
func (g *gracePeriod) remaining(group string, sessionTimeout time.Duration) time.Duration {
	if _, isNew := g.created.Load(group); isNew {
		return 0
	}
	return max(sessionTimeout-time.Since(g.startedAt), 0)
}

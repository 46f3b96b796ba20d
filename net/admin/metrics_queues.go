package admin

var (
	groupOldestDue = gauge("group_oldest_due_seconds",
		"How long the oldest unfinished job of a work queue has been due. It is sampled every 5 s. "+
			"Only the leader reports it, once it has read that job.",
		"topic", "group")
	groupLimited = gauge("group_limited",
		"1 while a limit holds back the jobs of a work queue. Only the leader reports it, and only while it applies.",
		"topic", "group", "limit")
)

func (e *emitter) workQueues(snap *Snapshot) {
	for i := range snap.Coord.Groups {
		g := &snap.Coord.Groups[i]
		if !g.Settings.Shared {
			continue
		}
		switch {
		case g.OldestDue != nil:
			e.emit(groupOldestDue, float64(g.OldestDue.AgeMs)/1000, g.Topic, g.Name)
		case g.LagMeasured: // the queue has caught up, or the sampled job has just finished
			e.emit(groupOldestDue, float64(g.LagMs)/1000, g.Topic, g.Name)
		}
		if g.LimitedBy != "" {
			e.emit(groupLimited, 1, g.Topic, g.Name, g.LimitedBy)
		}
	}
}

package check

import "slices"

// Redrive is what happened after the rest of a History, when the dead letters of Group were redriven to it alone.
type Redrive struct {
	Group string
	// Copies are the messages that the log has gained, and Jobs those that any group ran for them.
	Copies []Entry
	Jobs   []*Job
}

// checkFinalRedrive requires each dead letter to come back to its group, and to no other one. An interrupted
// redrive may copy a message twice.
func (c *checker) checkFinalRedrive() {
	r := c.Redrive
	if r == nil {
		return
	}
	lettered := map[string]bool{}
	for _, l := range c.Letters {
		if l.Group != r.Group {
			continue
		}
		if lettered[l.ID()] = true; !slices.ContainsFunc(r.Copies, func(e Entry) bool { return e.ID() == l.ID() }) {
			c.report(Lost, "the dead letter of %s for %s was not redriven", r.Group, l.ID())
		}
	}
	for _, e := range r.Copies {
		if c.origin(e.Content, "a redriven copy") != nil && !lettered[e.ID()] {
			c.report(Phantom, "%s was redriven to %s without a dead letter", e.ID(), e.At)
		}
		done := func(j *Job) bool { return j.Group == r.Group && j.At == e.At && j.Result == Succeeded }
		if !slices.ContainsFunc(r.Jobs, done) {
			c.report(Unfinished, "%s has not finished the redriven %s at %s", r.Group, e.ID(), e.At)
		}
	}
	for _, j := range r.Jobs {
		sees := func(g *Group) bool { return g.Name == j.Group && c.getsCopies(g, r.Group) }
		if !slices.ContainsFunc(c.Groups, sees) {
			c.report(Redelivered, "%s got %s at %s, which was redriven to %s alone", j.Worker, j.ID(), j.At, r.Group)
		}
	}
}

package stat

import "slices"

// WithVisibleGroups returns t without the names of the consumer groups that visible rejects.
func (t Topic) WithVisibleGroups(visible func(topic, group string) bool) Topic {
	t.RetentionHolds = slices.DeleteFunc(slices.Clone(t.RetentionHolds), func(h RetentionHold) bool {
		return !visible(t.Name, h.Group)
	})
	if c := t.Compaction; c != nil && c.StalledGroup != "" && !visible(t.Name, c.StalledGroup) {
		t.Compaction = new(*c)
		t.Compaction.StalledGroup = ""
	}
	return t
}

package stat

import "slices"

// LetterSources is what one replica group knows about where a consumer group can have dead letters. Spread topics appear as route ids, because the
// user may have no grant on them.
type LetterSources struct {
	// Plain reports that the consumer group reads a plain topic in this replica group, and no dead-letter topic.
	Plain bool `json:"plain,omitempty"`
	// Held lists, for each replica group, the spread topics of which it holds a share.
	Held map[string][]uint64 `json:"held,omitempty"`
	// Read and Unread are the spread topics whose share in this replica group has or lacks the consumer group. Unread covers only the shares that
	// a topic was created with, because an added share gets its consumer groups later.
	Read   []uint64 `json:"read,omitempty"`
	Unread []uint64 `json:"unread,omitempty"`
}

// UnrelatedGroups returns the replica groups that are known to hold no share of a topic that the consumer group reads. home is the report of the client's
// own replica group, and others are nil where a group did not respond. The result is empty unless the consumer group reads a plain topic at home.
func UnrelatedGroups(home *LetterSources, others []*LetterSources) map[string]bool {
	if home == nil || !home.Plain {
		return nil
	}
	read, unread := map[uint64]bool{}, map[uint64]bool{}
	for _, s := range append(slices.Clip(others), home) {
		if s == nil {
			continue
		}
		for _, id := range s.Read {
			read[id] = true
		}
		for _, id := range s.Unread {
			unread[id] = true
		}
	}
	unrelated := map[string]bool{}
	for group, ids := range home.Held {
		if !slices.ContainsFunc(ids, func(id uint64) bool { return read[id] || !unread[id] }) {
			unrelated[group] = true
		}
	}
	return unrelated
}

package groups

import (
	"maps"
	"slices"
)

// corruptRowsGroupName is the placeholder group for corrupt rows whose key has no valid group name. Deleting this group
// deletes those rows.
const corruptRowsGroupName = "$corrupt"

// groupOfRow returns the group that a row of the offsets table or the catalog belongs to, even if the row is malformed.
func groupOfRow(key string) string {
	if group, _ := splitCatalogKey(key); validName(group) {
		return group
	}
	return corruptRowsGroupName
}

// CorruptGroups has the sorted names of the groups that are stopped because a stored row cannot be decoded.
type CorruptGroups struct {
	// WithCorruptOffsets names the groups with a corrupt offset. WithCorruptMembers names those with a corrupt type,
	// config or member.
	WithCorruptOffsets, WithCorruptMembers []string
}

// CorruptGroups returns the corrupt groups that the leader has found. It does not block. On a follower the result is
// empty.
func (co *Coordinator) CorruptGroups() CorruptGroups {
	if c := co.corruption.Load(); c != nil {
		return *c
	}
	return CorruptGroups{}
}

// corruption lists the groups that were corrupt when the tables were last loaded, and have not been deleted since. The
// caller holds mu.
func (t *leaderTerm) corruption() *CorruptGroups {
	var c CorruptGroups
	if t.offsets != nil {
		c.WithCorruptOffsets = slices.Sorted(maps.Keys(t.offsets.corruptRows))
	}
	if t.catalog != nil {
		c.WithCorruptMembers = slices.Sorted(maps.Keys(t.catalog.corruptRowDeletions))
	}
	return &c
}

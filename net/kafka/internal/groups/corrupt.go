package groups

import (
	"maps"
	"slices"
)

// unnamedGroup owns the corrupt rows whose keys name no group, so that they can be deleted like any others.
const unnamedGroup = "$corrupt"

// ownerOfRow returns the group that a row of either table belongs to, even if the row is malformed.
func ownerOfRow(key string) string {
	if group, _ := splitCatalogKey(key); validName(group) {
		return group
	}
	return unnamedGroup
}

// Corruption has the sorted names of the groups that are stopped because a stored row cannot be decoded.
type Corruption struct {
	// Offsets are the groups with a corrupt offset. Members are those with a corrupt type, config or member.
	Offsets, Members []string
}

// Corruption returns what the leader has found. It does not block, and is empty on a follower.
func (co *Coordinator) Corruption() Corruption {
	if c := co.corruption.Load(); c != nil {
		return *c
	}
	return Corruption{}
}

// corruption describes the tables as they were last loaded. The caller holds mu.
func (t *term) corruption() *Corruption {
	var c Corruption
	if t.offsets != nil {
		c.Offsets = slices.Sorted(maps.Keys(t.offsets.corrupt))
	}
	if t.catalog != nil {
		c.Members = slices.Sorted(maps.Keys(t.catalog.corrupt))
	}
	return &c
}

package metadata

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/internal/definition"
	"github.com/mortarmq/mortarmq/protocol"
)

// Stamp identifies the version of a spread topic's definition (its settings and consumer groups) that a placement has
// applied. One placement is the "authority", which accepts changes, and the others are followers, which copy them; see
// package definition. The Stamp is zero for a plain topic, and for a placement that has neither role.
type Stamp struct {
	Version uint64
	// Authority is the cluster id that this replica group had when the placement became the authority. It is zero on a
	// follower.
	Authority [16]byte
}

// Follows reports whether the stamp's placement copies the spread topic's definition from another placement.
func (s Stamp) Follows() bool { return s.Version != 0 && s.Authority == [16]byte{} }

// Role returns whether a placement with this stamp accepts changes to the definition (the authority), copies them (a
// follower), or does neither. cluster is the current cluster id of its replica group. An authority that was restored
// from a backup has a new cluster id, so it counts as a follower.
func (s Stamp) Role(cluster [16]byte) definition.Role {
	switch {
	case s.Version == 0:
		return definition.Independent
	case s.Follows() || s.Authority != cluster:
		return definition.Follower
	}
	return definition.Authority
}

// DefinitionStamped is the mutation that records which version of a spread topic's definition a placement has applied.
// It also sets Group.DefinedID for the listed groups.
type DefinitionStamped struct {
	Topic  uint16
	Stamp  Stamp
	Groups []StampedGroup
}

// StampedGroup pairs a consumer group's local id with its id in the spread topic's definition (Group.DefinedID).
type StampedGroup struct {
	Group     uint16
	DefinedID uint64
}

const (
	encodedStampedGroupLen  = 2 + 8
	definitionStampedMinLen = 2 + 8 + 16 + 4
)

// Type returns TypeDefinitionStamped.
func (*DefinitionStamped) Type() Type { return TypeDefinitionStamped }

func (m *DefinitionStamped) appendFields(dst []byte) []byte {
	dst = bigEndian.AppendUint64(bigEndian.AppendUint16(dst, m.Topic), m.Stamp.Version)
	dst = bigEndian.AppendUint32(append(dst, m.Stamp.Authority[:]...), uint32(len(m.Groups)))
	for _, g := range m.Groups {
		dst = bigEndian.AppendUint64(bigEndian.AppendUint16(dst, g.Group), g.DefinedID)
	}
	return dst
}

func (r *fieldReader) readDefinitionStamped() *DefinitionStamped {
	m := &DefinitionStamped{Topic: r.U16(), Stamp: Stamp{Version: r.U64(), Authority: r.readClusterID()}}
	for range r.readCount(encodedStampedGroupLen) {
		m.Groups = append(m.Groups, StampedGroup{Group: r.U16(), DefinedID: r.U64()})
	}
	return m
}

func (s *State) applyDefinitionStamped(m *DefinitionStamped) error {
	t := s.topics[m.Topic]
	switch {
	case s.FeatureLevel() < definitionsLevel:
		return invalidMutationError("a definition at feature level %d", s.FeatureLevel())
	case t == nil || s.routes.table.Find(t.Name) == nil:
		return invalidMutationError("topic %d is not a share", m.Topic)
	case m.Stamp.Version == 0:
		return invalidMutationError("version 0 of the definition of topic %d", m.Topic)
	}
	for _, x := range m.Groups {
		if g := s.groups[x.Group]; g == nil || g.Topic != t.ID || x.DefinedID == 0 {
			return invalidMutationError("group %d of topic %d gets the id %d", x.Group, m.Topic, x.DefinedID)
		}
	}
	for _, x := range m.Groups {
		s.groups[x.Group].DefinedID = x.DefinedID
	}
	t.Stamp, t.lastDefinitionMutationID, t.cachedDefinitionDigest = m.Stamp, s.lastMutationID+1, ""
	return nil
}

// markDefinitionChanged records that the mutation being applied changes the settings or groups of the placement t. If t
// is the placement that accepts changes to the definition (see Stamp), it increments the definition's version and
// returns the new version. Otherwise it returns 0. It does nothing for a plain topic.
func (s *State) markDefinitionChanged(t *Topic) uint64 {
	if s.routes.table.Find(t.Name) == nil {
		return 0
	}
	t.lastDefinitionMutationID, t.cachedDefinitionDigest = s.lastMutationID+1, ""
	if t.Stamp.Authority == [16]byte{} {
		return 0
	}
	t.Stamp.Version++
	return t.Stamp.Version
}

// LastRedefined returns the id of the mutation that last changed a placement's settings, groups or stamp. It is 0 if
// there has been no such mutation since the snapshot from which the State was loaded.
func (t *Topic) LastRedefined() uint64 { return t.lastDefinitionMutationID }

// Groups returns the topic's groups in the order of their ids.
func (t *Topic) Groups() []*Group { return t.groups.all() }

// Reserves reports whether g, a group of t, is only a reservation: it exists on this placement but is not in the spread
// topic's definition yet. Such a group delivers nothing. It only holds a start position until the group is added to the
// definition.
func (t *Topic) Reserves(g *Group) bool { return t.Stamp.Version != 0 && g.DefinedID == 0 }

// Definition returns the part of a placement's definition that scope selects. If the scope covers a single group, group
// is that group's name.
func (s *State) Definition(t *Topic, scope protocol.DefinitionScope, group string) definition.Definition {
	d := definition.Definition{Version: t.Stamp.Version}
	if scopeCoversSettings(scope) {
		d.Settings = t.Settings.AppendJSON(nil)
	}
	for _, g := range s.groupsInScope(t, scope, group) {
		if !t.Reserves(g) {
			d.Groups = append(d.Groups, definition.Group{
				Name: g.Name, ID: g.DefinedID, Latest: g.Policy == protocol.StartLatest,
				Settings: g.Settings.AppendJSON(nil),
			})
		}
	}
	slices.SortFunc(d.Groups, func(a, b definition.Group) int { return strings.Compare(a.Name, b.Name) })
	return d
}

func scopeCoversSettings(scope protocol.DefinitionScope) bool {
	return scope == protocol.DefinitionWhole || scope == protocol.DefinitionSettings
}

func scopeCoversOneGroup(scope protocol.DefinitionScope) bool {
	return scope == protocol.DefinitionGroup || scope == protocol.DefinitionNewGroup
}

func (s *State) groupsInScope(t *Topic, scope protocol.DefinitionScope, group string) []*Group {
	if scope == protocol.DefinitionWhole {
		return t.Groups()
	}
	if g := s.GroupByName(group, t.ID); g != nil && scopeCoversOneGroup(scope) {
		return []*Group{g}
	}
	return nil
}

// Digest returns a hash of a placement's settings and groups. The hash does not cover the groups' start policies.
func (s *State) Digest(t *Topic) string {
	if t.cachedDefinitionDigest == "" {
		d := s.Definition(t, protocol.DefinitionWhole, "")
		b := appendString(nil, []byte(d.Settings))
		for _, g := range d.Groups {
			b = appendString(bigEndian.AppendUint64(appendString(b, g.Name), g.ID), []byte(g.Settings))
		}
		sum := sha256.Sum256(b)
		t.cachedDefinitionDigest = hex.EncodeToString(sum[:12])
	}
	return t.cachedDefinitionDigest
}

// encodeDefinitionStamps encodes, for a snapshot, which version of its definition each placement has applied (see
// Stamp). The result is empty if no placement has applied one.
func (s *State) encodeDefinitionStamps() []byte {
	var b []byte
	n := uint32(0)
	for _, r := range s.routes.table {
		t := s.topicsByName[r.Topic]
		if t == nil || t.Stamp.Version == 0 {
			continue
		}
		m := DefinitionStamped{Topic: t.ID, Stamp: t.Stamp}
		for _, g := range t.Groups() {
			if g.DefinedID != 0 {
				m.Groups = append(m.Groups, StampedGroup{g.ID, g.DefinedID})
			}
		}
		b, n = m.appendFields(b), n+1
	}
	if n == 0 {
		return nil
	}
	return append(bigEndian.AppendUint32(nil, n), b...)
}

// readDefinitionStamps is the reverse of encodeDefinitionStamps.
func (s *State) readDefinitionStamps(r *fieldReader) {
	start := r.Rest
	for range r.readCount(definitionStampedMinLen) {
		m := r.readDefinitionStamped()
		if r.Bad {
			return
		}
		if err := s.applyDefinitionStamped(m); err != nil {
			r.fail("%v", err)
			return
		}
		s.topics[m.Topic].lastDefinitionMutationID = 0
	}
	if !r.Bad && !slices.Equal(s.encodeDefinitionStamps(), start[:len(start)-len(r.Rest)]) {
		r.fail("the stamps of the shares are not in their canonical form")
	}
}

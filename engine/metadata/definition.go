package metadata

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/internal/definition"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/protocol"
)

// Stamp identifies the version of a spread topic's definition that a share has applied; see package definition. It is
// zero for a plain topic and for an independent share.
type Stamp struct {
	Version uint64
	// Authority is the cluster id that this share had when it became the authority, and zero on a follower.
	Authority [16]byte
}

// Follows reports whether the share was last stamped as a follower.
func (s Stamp) Follows() bool { return s.Version != 0 && s.Authority == [16]byte{} }

// Role returns the role of a share in the replica group with the given cluster id.
func (s Stamp) Role(cluster [16]byte) definition.Role {
	switch {
	case s.Version == 0:
		return definition.Independent
	case s.Follows() || s.Authority != cluster:
		return definition.Follower
	}
	return definition.Authority
}

// DefinitionStamped gives a share a stamp, and some of its groups their ids in the definition.
type DefinitionStamped struct {
	Topic  uint16
	Stamp  Stamp
	Groups []StampedGroup
}

// StampedGroup gives a group its Group.DefinedID.
type StampedGroup struct {
	Group     uint16
	DefinedID uint64
}

const (
	stampedGroupLen = 2 + 8
	stampedMinLen   = 2 + 8 + 16 + 4
)

// Type returns TypeDefinitionStamped.
func (*DefinitionStamped) Type() Type { return TypeDefinitionStamped }

func (m *DefinitionStamped) appendFields(dst []byte) []byte {
	dst = be.AppendUint64(be.AppendUint16(dst, m.Topic), m.Stamp.Version)
	dst = be.AppendUint32(append(dst, m.Stamp.Authority[:]...), uint32(len(m.Groups)))
	for _, g := range m.Groups {
		dst = be.AppendUint64(be.AppendUint16(dst, g.Group), g.DefinedID)
	}
	return dst
}

func (r *reader) definitionStamped() *DefinitionStamped {
	m := &DefinitionStamped{Topic: r.U16(), Stamp: Stamp{Version: r.U64(), Authority: r.routeOwner()}}
	for range r.count(stampedGroupLen) {
		m.Groups = append(m.Groups, StampedGroup{Group: r.U16(), DefinedID: r.U64()})
	}
	return m
}

func (s *State) applyDefinitionStamped(m *DefinitionStamped) error {
	t := s.topics[m.Topic]
	switch {
	case feature.Level(s.level) < feature.SpreadDefinitions.Level:
		return invalidMutation("a definition at feature level %d", s.FeatureLevel())
	case t == nil || s.routes.table.Find(t.Name) == nil:
		return invalidMutation("topic %d is not a share", m.Topic)
	case m.Stamp.Version == 0:
		return invalidMutation("version 0 of the definition of topic %d", m.Topic)
	}
	for _, x := range m.Groups {
		if g := s.groups[x.Group]; g == nil || g.Topic != t.ID || x.DefinedID == 0 {
			return invalidMutation("group %d of topic %d gets the id %d", x.Group, m.Topic, x.DefinedID)
		}
	}
	for _, x := range m.Groups {
		s.groups[x.Group].DefinedID = x.DefinedID
	}
	t.Stamp, t.lastRedefined, t.digest = m.Stamp, s.lastID+1, ""
	return nil
}

// markRedefined records that the current mutation changes a share's settings or groups. On the authority it increments
// the definition's version and returns it. Otherwise it returns 0.
func (s *State) markRedefined(t *Topic) uint64 {
	if s.routes.table.Find(t.Name) == nil {
		return 0
	}
	t.lastRedefined, t.digest = s.lastID+1, ""
	if t.Stamp.Authority == [16]byte{} {
		return 0
	}
	t.Stamp.Version++
	return t.Stamp.Version
}

// LastRedefined returns the id of the mutation that last changed a share's settings, groups or stamp. It is 0 if that
// was before the snapshot that the State began with.
func (t *Topic) LastRedefined() uint64 { return t.lastRedefined }

// Groups returns the topic's groups in the order of their ids.
func (t *Topic) Groups() []*Group { return t.groups.all() }

// Reserves reports whether g, a group of t, is not in the definition. Such a group only holds a start position until
// the authority has created it, and delivers nothing.
func (t *Topic) Reserves(g *Group) bool { return t.Stamp.Version != 0 && g.DefinedID == 0 }

// Definition returns a part of a share's definition. group is the name for the scopes of one group.
func (s *State) Definition(t *Topic, scope protocol.DefinitionScope, group string) definition.Definition {
	d := definition.Definition{Version: t.Stamp.Version}
	if coversSettings(scope) {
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

func coversSettings(scope protocol.DefinitionScope) bool {
	return scope == protocol.DefinitionWhole || scope == protocol.DefinitionSettings
}

func coversOneGroup(scope protocol.DefinitionScope) bool {
	return scope == protocol.DefinitionGroup || scope == protocol.DefinitionNewGroup
}

func (s *State) groupsInScope(t *Topic, scope protocol.DefinitionScope, group string) []*Group {
	if scope == protocol.DefinitionWhole {
		return t.Groups()
	}
	if g := s.GroupByName(group, t.ID); g != nil && coversOneGroup(scope) {
		return []*Group{g}
	}
	return nil
}

// Digest returns a hash of a share's settings and groups. Where the groups started is not part of it.
func (s *State) Digest(t *Topic) string {
	if t.digest == "" {
		d := s.Definition(t, protocol.DefinitionWhole, "")
		b := appendString(nil, []byte(d.Settings))
		for _, g := range d.Groups {
			b = appendString(be.AppendUint64(appendString(b, g.Name), g.ID), []byte(g.Settings))
		}
		sum := sha256.Sum256(b)
		t.digest = hex.EncodeToString(sum[:12])
	}
	return t.digest
}

// encodeStamps encodes the stamps for a snapshot. It is empty if no share has one.
func (s *State) encodeStamps() []byte {
	var b []byte
	n := uint32(0)
	for _, r := range s.routes.table {
		t := s.topicNames[r.Topic]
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
	return append(be.AppendUint32(nil, n), b...)
}

// readStamps is the reverse of encodeStamps.
func (s *State) readStamps(r *reader) {
	start := r.Rest
	for range r.count(stampedMinLen) {
		m := r.definitionStamped()
		if r.Bad {
			return
		}
		if err := s.applyDefinitionStamped(m); err != nil {
			r.fail("%v", err)
			return
		}
		s.topics[m.Topic].lastRedefined = 0
	}
	if !r.Bad && !slices.Equal(s.encodeStamps(), start[:len(start)-len(r.Rest)]) {
		r.fail("the stamps of the shares are not in their canonical form")
	}
}

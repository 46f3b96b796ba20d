package metadata

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/internal/definition"
	"github.com/mortarmq/mortarmq/protocol"
)

// Target is a definition, or a part of one, that a share is to have.
type Target struct {
	scope protocol.DefinitionScope
	group string
	// stamp is stored last, and only with a whole definition.
	stamp    Stamp
	settings TopicSettings
	groups   []TargetGroup
	byName   map[string]int
}

// TargetGroup is a group of a Target.
type TargetGroup struct {
	Name           string
	Settings       GroupSettings
	id             uint64
	startsAtLatest bool
}

// NewTarget checks the definition of a request. authority is the cluster id if the share is to become the authority,
// and otherwise zero. The error wraps the code to respond with.
func NewTarget(m *protocol.Definition, d *definition.Definition, authority [16]byte) (*Target, error) {
	w := &Target{scope: m.Scope, group: m.Group, stamp: Stamp{d.Version, authority}, byName: map[string]int{}}
	if d.Version == 0 || d.Version > definition.MaxVersion {
		return nil, fmt.Errorf("version %d of a definition is out of range: %w", d.Version, protocol.CodeInvalidRoute)
	}
	var err error
	if coversSettings(m.Scope) {
		w.settings, err = parseDefinitionSettings(d.Settings)
		if err != nil {
			return nil, err
		}
	}
	for _, g := range d.Groups {
		_, twice := w.byName[g.Name]
		inScope := m.Scope == protocol.DefinitionWhole || (coversOneGroup(m.Scope) && g.Name == m.Group)
		if twice || !inScope || g.ID == 0 || g.ID > d.Version || protocol.ValidateGroup([]byte(g.Name)) != nil {
			return nil, fmt.Errorf("group %.64q with id %d does not belong in this definition: %w",
				g.Name, g.ID, protocol.CodeInvalidRoute)
		}
		settings, err := ParseGroupSettings(g.Settings)
		if err != nil {
			return nil, err
		}
		if settings.Limited() {
			return nil, ErrLimitedShare
		}
		w.byName[g.Name] = len(w.groups)
		w.groups = append(w.groups, TargetGroup{Name: g.Name, Settings: settings, id: g.ID, startsAtLatest: g.Latest})
	}
	return w, nil
}

// parseDefinitionSettings reads the topic settings of a definition. It does not validate the Kafka configs as a
// request's are, because the authority has already accepted them.
func parseDefinitionSettings(b []byte) (TopicSettings, error) {
	s, err := parseTopicSettings(b, func(*topicSettingsJSON) error { return nil })
	if s.Compacted() {
		return s, ErrCompactedShare
	}
	if s.Import.Imported() {
		return s, ErrImportedShare
	}
	if _, tooLong := s.storedForm(); tooLong != nil {
		return s, fmt.Errorf("topic settings: %w: %w", tooLong, protocol.CodeInvalidTopic)
	}
	return s, err
}

// Step is the changes that take a share closer to a Target. They do not depend on each other.
type Step struct {
	// Delete has groups that the target lacks, and Replace groups whose name it has given to another group.
	Delete, Replace []*Group
	// Create has groups to create at the first message, and Change groups whose settings differ.
	Create, Change []*TargetGroup
	Settings       *TopicSettings
	Stamp          *DefinitionStamped
}

// Redefines reports whether the step does more than record a version.
func (p *Step) Redefines() bool {
	return len(p.Delete)+len(p.Replace)+len(p.Create)+len(p.Change) > 0 || p.Settings != nil ||
		(p.Stamp != nil && len(p.Stamp.Groups) > 0)
}

// NextStep returns what a share must do next to reach w, or nil if it has. Every step leaves a valid state, from which
// any later target can be reached.
func (s *State) NextStep(t *Topic, w *Target) *Step {
	if t.Stamp.Authority != [16]byte{} && t.Stamp != w.stamp { // as an authority it would count each step as a version
		return &Step{Stamp: &DefinitionStamped{Topic: t.ID, Stamp: Stamp{Version: t.Stamp.Version}}}
	}
	var p Step
	for _, g := range s.groupsInScope(t, w.scope, w.group) {
		i, wanted := w.byName[g.Name]
		switch {
		case w.scope == protocol.DefinitionNewGroup && !t.Reserves(g):
			return nil
		case wanted && !w.groups[i].canReuse(t, g):
			p.Replace = append(p.Replace, g)
		case !wanted && (!t.Reserves(g) || w.scope == protocol.DefinitionGroup):
			p.Delete = append(p.Delete, g)
		}
	}
	if p.Redefines() {
		return &p
	}
	stamp := DefinitionStamped{Topic: t.ID, Stamp: t.Stamp}
	for i := range w.groups {
		switch want, g := &w.groups[i], s.GroupByName(w.groups[i].Name, t.ID); {
		case g == nil:
			p.Create = append(p.Create, want)
		case !g.Settings.Equal(&want.Settings):
			p.Change = append(p.Change, want)
		case g.DefinedID != want.id:
			stamp.Groups = append(stamp.Groups, StampedGroup{g.ID, want.id})
		}
	}
	if coversSettings(w.scope) {
		settings := w.settings
		settings.MaxKeyBytes = max(settings.MaxKeyBytes, t.Settings.MaxKeyBytes) // such keys may be stored
		if !slices.Equal(settings.AppendJSON(nil), t.Settings.AppendJSON(nil)) {
			p.Settings = &settings
		}
	}
	if p.Redefines() {
		return &p
	}
	if w.scope == protocol.DefinitionWhole {
		stamp.Stamp = w.stamp
	}
	if len(stamp.Groups) == 0 && stamp.Stamp == t.Stamp {
		return nil
	}
	return &Step{Stamp: &stamp}
}

// canReuse reports whether the local group g can become w and keep its cursors.
func (w *TargetGroup) canReuse(t *Topic, g *Group) bool {
	switch {
	case g.Settings.Broadcast != w.Settings.Broadcast || g.Settings.Shared != w.Settings.Shared,
		g.Settings.ByKey() != w.Settings.ByKey():
		return false
	case t.Reserves(g): // a group that starts at the first message must not skip any
		return w.startsAtLatest || g.Policy == protocol.StartEarliest || g.Settings.Broadcast
	}
	return g.DefinedID == 0 || g.DefinedID == w.id
}

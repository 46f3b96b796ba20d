package metadata

import "github.com/mortarmq/mortarmq/internal/feature"

// The levels that introduced a mutation or a part of the state. A broker serves only above them, but it replays logs and
// reads snapshots from before.
const (
	idReuseLevel     = 2
	routesLevel      = 2
	writeFenceLevel  = 2
	originLevel      = 3
	definitionsLevel = 3
	growthLevel      = 3
	kafkaHomeLevel   = 5
)

// FeatureLevel is the mutation that raises the cluster's feature level to Level.
type FeatureLevel struct{ Level uint16 }

// Type returns TypeFeatureLevel.
func (*FeatureLevel) Type() Type { return TypeFeatureLevel }

func (m *FeatureLevel) appendFields(dst []byte) []byte { return bigEndian.AppendUint16(dst, m.Level) }

// FeatureLevel returns the finalized feature level, at least 1.
func (s *State) FeatureLevel() uint16 { return max(s.finalizedFeatureLevel, uint16(feature.Base)) }

func (s *State) applyFeatureLevel(m *FeatureLevel) error {
	if m.Level <= s.FeatureLevel() {
		return invalidMutationError("feature level %d follows %d", m.Level, s.FeatureLevel())
	}
	if !s.reusesTopicIDs() {
		s.collectDeletedTopicIDs()
	}
	s.exemptTopicsFromKafkaChecks(m.Level)
	s.finalizedFeatureLevel = m.Level
	return nil
}

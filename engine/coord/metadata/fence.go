package metadata

import "github.com/mortarmq/mortarmq/internal/feature"

// WriteFence sets or lifts the fence that makes the broker refuse writes while its data moves to another broker.
type WriteFence struct{ On bool }

// writesFencedBit marks a fenced state in the feature level field of a snapshot.
const writesFencedBit = 1 << 15

// Type returns TypeWriteFence.
func (*WriteFence) Type() Type { return TypeWriteFence }

func (m *WriteFence) appendFields(dst []byte) []byte {
	if m.On {
		return append(dst, 1)
	}
	return append(dst, 0)
}

func (r *fieldReader) readWriteFence() *WriteFence {
	on := r.U8()
	if on > 1 {
		r.fail("write fence state %d", on)
	}
	return &WriteFence{On: on == 1}
}

// Fenced reports whether writes are fenced.
func (s *State) Fenced() bool { return s.writesFenced }

// FenceID tells a fence from a later one: it is the id of the mutation that set the fence. It is 0 if writes are not
// fenced, or were fenced below the level of feature.FenceIDs.
func (s *State) FenceID() uint64 { return s.fenceID }

func (s *State) hasFenceIDs() bool { return feature.Level(s.FeatureLevel()) >= feature.FenceIDs.Level }

func (s *State) appendFenceID(dst []byte) []byte {
	if s.writesFenced && s.hasFenceIDs() {
		dst = bigEndian.AppendUint64(dst, s.fenceID)
	}
	return dst
}

func (s *State) readFenceID(r *fieldReader) {
	if s.writesFenced && s.hasFenceIDs() {
		s.fenceID = r.U64()
	}
}

func (s *State) applyWriteFence(m *WriteFence) error {
	if s.FeatureLevel() < writeFenceLevel {
		return invalidMutationError("write fence at feature level %d", s.FeatureLevel())
	}
	switch {
	case !m.On:
		s.fenceID = 0
	case !s.writesFenced && s.hasFenceIDs(): // a repeated final backup keeps the fence that it finds
		s.fenceID = s.lastMutationID + 1
	}
	s.writesFenced = m.On
	return nil
}

// AppendUnfencedSnapshot is AppendSnapshot for a backup, which must accept writes once it is restored.
func (s *State) AppendUnfencedSnapshot(dst []byte) []byte {
	fenced := s.writesFenced
	s.writesFenced = false
	dst = s.AppendSnapshot(dst)
	s.writesFenced = fenced
	return dst
}

// encodeFeatureLevelField returns the feature level field of a snapshot. Besides the level, the field carries
// writesFencedBit and hasOriginBit.
func (s *State) encodeFeatureLevelField() uint16 {
	field := s.finalizedFeatureLevel
	if s.writesFenced {
		field |= writesFencedBit
	}
	if s.hasOrigin() {
		field |= hasOriginBit
	}
	return field
}

// readFeatureLevelField is the reverse of encodeFeatureLevelField. It reports whether the snapshot also stores the id
// of the cluster that first held the data (see State.Origin).
func (s *State) readFeatureLevelField(r *fieldReader) bool {
	field := r.U16()
	s.finalizedFeatureLevel, s.writesFenced = field&^(writesFencedBit|hasOriginBit), field&writesFencedBit != 0
	return field&hasOriginBit != 0
}

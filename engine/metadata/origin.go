package metadata

import "github.com/mortarmq/mortarmq/internal/feature"

// originBit, in the feature level field of a snapshot, says that the origin follows the table of incarnations.
const originBit = 1 << 14

// Origin returns the id of the cluster in which the data began, if final backups have moved it here, and otherwise
// zero. Kafka's topic ids derive from it.
func (s *State) Origin() [16]byte { return s.origin }

// SetOrigin sets the origin of a state that is being restored. Below the feature level that stores it, it does nothing.
func (s *State) SetOrigin(cluster [16]byte) {
	if feature.Level(s.level) >= feature.MovedTopicIDs.Level {
		s.origin = cluster
	}
}

func (s *State) hasOrigin() bool { return s.origin != [16]byte{} }

func (s *State) appendOrigin(dst []byte) []byte {
	if s.hasOrigin() {
		dst = append(dst, s.origin[:]...)
	}
	return dst
}

func (s *State) readOrigin(r *reader) {
	var origin [16]byte
	for i := range origin {
		origin[i] = r.U8()
	}
	s.SetOrigin(origin)
	if !s.hasOrigin() {
		r.fail("origin %x at feature level %d", origin, s.level)
	}
}

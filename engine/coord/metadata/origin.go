package metadata

// hasOriginBit is set in a snapshot's feature level field if the snapshot stores the id of the cluster that first held
// the data (see State.Origin). In the snapshot, that id follows the table of incarnations.
const hasOriginBit = 1 << 14

// Origin returns the id of the cluster that first held this data, if the data was moved here by restoring a final
// backup. Otherwise it returns zero. Kafka's topic ids are derived from the origin, so they stay the same after such a
// move.
func (s *State) Origin() [16]byte { return s.originClusterID }

// SetOrigin records the id of the cluster that first held the data, while the state is being restored from a backup. It
// does nothing if the state's feature level is too low to store that id.
func (s *State) SetOrigin(cluster [16]byte) {
	if s.FeatureLevel() >= originLevel {
		s.originClusterID = cluster
	}
}

func (s *State) hasOrigin() bool { return s.originClusterID != [16]byte{} }

func (s *State) appendOrigin(dst []byte) []byte {
	if s.hasOrigin() {
		dst = append(dst, s.originClusterID[:]...)
	}
	return dst
}

func (s *State) readOrigin(r *fieldReader) {
	var origin [16]byte
	for i := range origin {
		origin[i] = r.U8()
	}
	s.SetOrigin(origin)
	if !s.hasOrigin() {
		r.fail("origin %x at feature level %d", origin, s.finalizedFeatureLevel)
	}
}

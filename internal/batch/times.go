package batch

// Times returns Header.BaseTimeMs and Header.MaxTimeMs of a batch that has already been checked.
func Times(value []byte) (baseMs, maxMs int64) {
	return int64(be.Uint64(value[14:])), int64(be.Uint64(value[22:]))
}

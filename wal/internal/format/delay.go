package format

// RoundDelay returns the delay that a record stores for one of ms milliseconds.
func RoundDelay(ms uint32) uint32 { return unpackDelay(packDelay(ms)) }

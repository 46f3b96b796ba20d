package format

// RoundDelay rounds a delay of ms milliseconds up to the next value that a record can store.
func RoundDelay(ms uint32) uint32 { return unpackDelay(packDelay(ms)) }

package wal

import "github.com/mortarmq/mortarmq/wal/internal/format"

// RoundDelay rounds a delay of ms milliseconds up to one that a record can store. Delays below 17 minutes are exact,
// and longer ones grow by less than two millionths.
func RoundDelay(ms uint32) uint32 { return format.RoundDelay(ms) }

package wal

import "github.com/mortarmq/mortarmq/wal/internal/format"

// RoundDelay returns the delay that a record stores for one of ms milliseconds. From 17 minutes on it may be longer, by
// less than two millionths.
func RoundDelay(ms uint32) uint32 { return format.RoundDelay(ms) }

// Package serial orders events across the goroutines of a process without a clock, such as a connection's opening and a topic's deletion.
package serial

import "sync/atomic"

var last atomic.Uint64

// Next returns a number above every one returned before.
func Next() uint64 { return last.Add(1) }

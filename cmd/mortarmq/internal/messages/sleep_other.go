//go:build !linux

package messages

import "time"

// preciseSleep returns the best sleep that this system has without spinning.
func preciseSleep() (sleep func(time.Duration), release func()) { return time.Sleep, func() {} }

//go:build !clockshift

package wallclock

import "time"

// testShift is 0 in every build without the tag clockshift.
func testShift() time.Duration { return 0 }

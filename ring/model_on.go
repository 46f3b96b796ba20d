//go:build modeldisk

package ring

import (
	"cmp"
	"fmt"
	"os"
	"time"
)

// modelBuild replaces every flush with a delay. See model.go.
const modelBuild = true

func init() {
	text := cmp.Or(os.Getenv("MORTARMQ_MODEL_FLUSH"), "500us")
	d, err := time.ParseDuration(text)
	if err != nil || d < 0 || d > time.Minute {
		fmt.Fprintf(os.Stderr, "MORTARMQ_MODEL_FLUSH is %q: use a duration from 0 to 1m, such as 500us\n", text)
		os.Exit(2)
	}
	modelFlushTime = d
	fmt.Fprintf(os.Stderr, "WARNING: MODELLED DISK, NOTHING IS DURABLE. This binary was built with the tag modeldisk, "+
		"which replaces every flush with a delay of %v. Use it only for benchmarks.\n", d)
}

// Package invariant stops the broker when its own state is impossible, before it acknowledges or deletes anything on
// the strength of that state. It is for bugs only: input from peers, disks and clients must cause errors instead.
//
// The caller tests the condition itself, so an invariant that holds costs only that test:
//
//	if index > last {
//		invariant.Fail("replica.commit_within_log", "commit", index, "last", last)
//	}
package invariant

import (
	"fmt"

	"github.com/mortarmq/mortarmq/internal/mutant"
)

// Violation is the value with which Fail panics. Only tests and the simulator may recover from it.
type Violation struct {
	// Name identifies the invariant, as package.rule.
	Name string
	// Values are the values that break it, as key=value pairs.
	Values string
}

// Error returns the text that the runtime prints when the process stops.
func (v *Violation) Error() string {
	return fmt.Sprintf("invariant %s violated: %s; this is a bug in MortarMQ: keep the data directory and report it",
		v.Name, v.Values)
}

// Fail panics with a Violation. keysAndValues alternate, as in log/slog.
//
// It returns while a mutant is in force, because the mutant's fault must reach the checker that it is meant to test.
func Fail(name string, keysAndValues ...any) {
	if mutant.Any() {
		return
	}
	var values []byte
	for i, v := range keysAndValues {
		switch {
		case i%2 == 1:
			values = append(values, '=')
		case i > 0:
			values = append(values, ' ')
		}
		values = fmt.Append(values, v)
	}
	panic(&Violation{Name: name, Values: string(values)})
}

//go:build mutants

// Package mutant puts deliberate faults of the broker in force, one at a time: tests use them to see that they would notice.
package mutant

// Enabled reports whether this build includes the mutants.
const Enabled = true

// chosen is the deliberate fault in force.
var chosen string

// Choose puts a deliberate fault in force for the whole process, and "" none. Nothing may run meanwhile.
func Choose(name string) { chosen = name }

// Is reports whether the deliberate fault of that name is in force.
func Is(name string) bool { return name == chosen }

// Any reports whether some deliberate fault is in force.
func Any() bool { return chosen != "" }

//go:build !clockshift

package config

// tinyLimits lowers no threshold in a build without the tag clockshift.
func tinyLimits() (runs, tables bool) { return false, false }

func tinyBudgets() bool { return false }

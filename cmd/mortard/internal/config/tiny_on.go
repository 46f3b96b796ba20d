//go:build clockshift

package config

import "os"

// tinyLimits reports which thresholds the history test wants lowered. They change no guarantee. The hook shares its
// build tag with the clock's, so that the test needs only one extra broker.
func tinyLimits() (runs, tables bool) {
	return os.Getenv("MORTARMQ_TEST_TINY_RUNS") != "", os.Getenv("MORTARMQ_TEST_TINY_TABLES") != ""
}

func tinyBudgets() bool { return os.Getenv("MORTARMQ_TEST_TINY_BUDGETS") != "" }

//go:build !clockshift

package config

import (
	"log/slog"
	"testing"
)

func TestEngineOptions_TheNormalBuildIgnoresTestVariables(t *testing.T) {
	t.Setenv("MORTARMQ_TEST_TINY_RUNS", "1")
	t.Setenv("MORTARMQ_TEST_TINY_TABLES", "1")
	c := Default()
	if o := c.EngineOptions(slog.New(slog.DiscardHandler)); o.TinyRuns || o.TinyTimers {
		t.Errorf("TinyRuns is %v and TinyTimers is %v, want neither", o.TinyRuns, o.TinyTimers)
	}
}

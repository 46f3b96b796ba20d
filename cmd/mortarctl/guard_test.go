package main

import (
	"testing"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/cmd/internal/cli/clitest"
)

func TestCommands_NoSlipReachesAChange(t *testing.T) {
	clitest.Slips{
		Root: func() *cobra.Command { return new(app).root() }, Execute: execute, Guard: &guard,
	}.Check(t)
}

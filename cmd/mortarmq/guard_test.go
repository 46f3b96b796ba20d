package main

import (
	"testing"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/cmd/internal/cli/clitest"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
)

func TestCommands_NoSlipReachesAChange(t *testing.T) {
	clitest.Slips{
		Root: func() *cobra.Command { return rootCommand(new(invocation.Invocation)) }, Execute: execute, Guard: &guard,
		OwnArguments: []string{"context use", "leader transfer"}, // see tests/cli
	}.Check(t)
}

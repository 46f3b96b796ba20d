package main

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/cmd/internal/cli/clitest"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
)

func TestCommands_NoSlipReachesAChange(t *testing.T) {
	clitest.Slips{
		Root: func() *cobra.Command { return rootCommand(new(invocation.Invocation)) }, Execute: execute, Guard: &guard,
		OwnArguments: []string{"context use", "leader transfer"}, // see tests/operate/cli
	}.Check(t)
}

func TestGuard_ALaterFlagOverridesAValueButNotASelection(t *testing.T) {
	for line, allowed := range map[string]bool{
		"groups reset g --to latest --to earliest":   true,
		"topics purge t --dry-run --dry-run=false":   true,
		"groups reset g --partition 0 --partition 1": false,
		"groups update g --topic a --topic b":        false,
		"dlq redrive g --key a --key b":              false,
	} {
		cmd, args, _ := rootCommand(new(invocation.Invocation)).Find(strings.Fields(line))
		if err := guard.Check(cmd, args); (err == nil) != allowed {
			t.Errorf("%s: got %v", line, err)
		}
	}
}

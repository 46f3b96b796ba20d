package main

import (
	"testing"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/cmd/internal/cli/clitest"
	"github.com/mortarmq/mortarmq/internal/testkit/doctest"
)

func TestReferenceMortarctl(t *testing.T) {
	page := "# mortarctl commands\n\n<!-- Generated from cmd/mortarctl by `make docs`. Do not edit. -->\n\n" +
		"[Scale out](../operating/scale-out.md) shows how to use the commands. `mortarctl COMMAND --help` describes each one,\n" +
		"and `mortarctl --help` has the connection flags and the exit codes.\n\n" +
		clitest.Index(new(app).root()) + metricsReference()
	doctest.Check(t, "docs/reference/mortarctl.md", page)
}

func TestHelp_EveryCommandHasExamplesThatParse(t *testing.T) {
	clitest.CheckExamples(t, func() *cobra.Command { return new(app).root() })
}

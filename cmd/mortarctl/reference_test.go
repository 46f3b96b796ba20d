package main

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/cmd/internal/cli/clitest"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/internal/doctest"
)

// clearEnvironment removes the variables that give flags their defaults.
func clearEnvironment(t *testing.T) {
	for _, v := range os.Environ() {
		if name, _, _ := strings.Cut(v, "="); strings.HasPrefix(name, "MORTAR_") || strings.HasPrefix(name, "MORTARCTL_") {
			t.Setenv(name, "")
		}
	}
}

func TestReferenceMortarctl(t *testing.T) {
	clearEnvironment(t)
	commands := clitest.Documented(new(app).root())
	var b strings.Builder
	b.WriteString("# mortarctl reference\n\n<!-- Generated from cmd/mortarctl by `make docs`. Do not edit. -->\n\n" +
		"[Scale out](../operating/scale-out.md) explains the commands. The flags of [`mortarctl`](#mortarctl) apply to all of them.\n\n" +
		doctest.Header("Command", "Purpose"))
	for _, c := range commands[1:] {
		path := c.CommandPath()
		b.WriteString(doctest.Row(fmt.Sprintf("[`%s`](#%s)", strings.TrimPrefix(path, "mortarctl "), strings.ReplaceAll(path, " ", "-")), c.Short))
	}
	b.WriteString("\n## Exit codes\n\n" + doctest.Header("Code", "Meaning"))
	for code, meaning := range exitMeanings {
		b.WriteString(doctest.Row(fmt.Sprint(code), meaning))
	}
	b.WriteString(metricsReference())
	for _, c := range commands {
		clitest.WriteReference(&b, c, exit.Help(exitMeanings))
	}
	doctest.Check(t, "docs/reference/mortarctl.md", b.String())
}

func TestHelp_EveryCommandHasExamplesThatParse(t *testing.T) {
	clitest.CheckExamples(t, func() *cobra.Command { return new(app).root() })
}

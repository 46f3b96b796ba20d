package main

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/cmd/internal/cli/clitest"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/doctest"
)

func TestReferenceCLI(t *testing.T) {
	for _, name := range []string{invocation.EnvServer, invocation.EnvAdmin, invocation.EnvTLSCA, invocation.EnvContext,
		invocation.EnvClientName} {
		t.Setenv(name, "") // they would show up as defaults
	}
	commands := clitest.Documented(rootCommand(new(invocation.Invocation)))
	var b strings.Builder
	b.WriteString("# Command-line reference\n\n<!-- Generated from cmd/mortarmq by `make docs`. Do not edit. -->\n\n" +
		"The flags of [`mortarmq`](#mortarmq) apply to every command.\n\n" + doctest.Header("Command", "Purpose"))
	for _, c := range commands[1:] {
		path := c.CommandPath()
		b.WriteString(doctest.Row(fmt.Sprintf("[`%s`](#%s)", strings.TrimPrefix(path, "mortarmq "), strings.ReplaceAll(path, " ", "-")), c.Short))
	}
	b.WriteString("\n`mortarmq completion bash` (or `zsh`, `fish`, `powershell`) prints a script that completes commands, topics and groups.\n" +
		"In bash, install `bash-completion` and run `source <(mortarmq completion bash)`.\n\n## Exit codes\n\n" + doctest.Header("Code", "Meaning"))
	for code, meaning := range exitMeanings {
		b.WriteString(doctest.Row(strconv.Itoa(code), meaning))
	}
	for _, c := range commands {
		clitest.WriteReference(&b, c, exit.Help(exitMeanings))
	}
	doctest.Check(t, "docs/reference/cli.md", b.String())
}

func TestHelp_EveryCommandHasExamplesThatParse(t *testing.T) {
	clitest.CheckExamples(t, func() *cobra.Command { return rootCommand(new(invocation.Invocation)) })
}

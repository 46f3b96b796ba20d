package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/cmd/internal/cli/clitest"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/testkit/doctest"
)

func TestReferenceCLI(t *testing.T) {
	page := "# mortarmq commands\n\n<!-- Generated from cmd/mortarmq by `make docs`. Do not edit. -->\n\n" +
		"`mortarmq COMMAND --help` describes a command, with its flags, columns and examples. `mortarmq --help` has the\n" +
		"connection flags and the exit codes. See also the rules for [connections, pipes and copies](clients.md#command-line).\n\n" +
		clitest.Index(rootCommand(new(invocation.Invocation))) +
		"\n`mortarmq completion bash` (or `zsh`, `fish`, `powershell`) prints a script that completes commands, topics and groups.\n" +
		"In bash, install `bash-completion` and run `source <(mortarmq completion bash)`.\n"
	doctest.Check(t, "docs/reference/cli.md", page)
}

// The broker is another program, so this reads the reference that is generated from its settings.
func TestHelp_HasTheFlagOfEverySetting(t *testing.T) {
	page, err := os.ReadFile(filepath.Join(doctest.Root(t), "docs/reference/settings.md"))
	if err != nil {
		t.Fatal(err)
	}
	has := func(noun, verb, flag string) bool {
		c, _, err := rootCommand(new(invocation.Invocation)).Find([]string{noun, verb})
		return err == nil && c.LocalFlags().Lookup(flag) != nil
	}
	changeAndFlag := regexp.MustCompile(`\| ([a-z ]+) \| ` + "`--([a-z-]+)`" + ` \|`)
	topics, groups, _ := strings.Cut(string(page), "\n## Consumer groups\n")
	for noun, table := range map[string]string{"topics": topics, "groups": groups} {
		settings := changeAndFlag.FindAllStringSubmatch(table, -1)
		if len(settings) < 12 {
			t.Errorf("found only %d settings of %s", len(settings), noun)
		}
		for _, m := range settings {
			change, flag := m[1], m[2]
			create, update := has(noun, "create", flag), has(noun, "update", flag)
			byUpdate := change != "no" && change != "if it has no settings" // create also declares an existing group
			if !create || update != byUpdate {
				t.Errorf("--%s (can change: %s) is in create: %t, in update: %t", flag, change, create, update)
			}
		}
	}
}

func TestHelp_EveryCommandHasExamplesThatParse(t *testing.T) {
	clitest.CheckExamples(t, func() *cobra.Command { return rootCommand(new(invocation.Invocation)) })
}

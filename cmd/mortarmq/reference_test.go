package main

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/internal/doctest"
)

// documentedCommands returns c and the commands below it that have help of their own, in the order of the help.
func documentedCommands(c *cobra.Command) (all []*cobra.Command) {
	if !c.HasParent() || !c.HasSubCommands() {
		all = append(all, c)
	}
	for _, child := range c.Commands() {
		all = append(all, documentedCommands(child)...)
	}
	return all
}

// helpCode matches what Markdown should show as code: quoted commands, flags and patterns.
var helpCode = regexp.MustCompile(`\B'[^'\n]+'\B|--format (json|value)|--[a-z][a-z=-]*|[a-z.]+\*`)

func markdown(text string) string {
	return helpCode.ReplaceAllStringFunc(text, func(s string) string { return "`" + strings.Trim(s, "'") + "`" })
}

func writeCommandReference(b *strings.Builder, c *cobra.Command) {
	fmt.Fprintf(b, "\n## %s\n\n`%s`\n", c.CommandPath(), c.UseLine())
	for paragraph := range strings.SplitSeq(strings.TrimSuffix(c.Long, exitCodeHelp()), "\n\n") {
		if strings.HasPrefix(paragraph, " ") {
			fmt.Fprintf(b, "\n```text\n%s\n```\n", paragraph)
		} else {
			fmt.Fprintf(b, "\n%s\n", markdown(paragraph))
		}
	}
	if c.HasAvailableLocalFlags() {
		b.WriteString("\n" + doctest.Header("Flag", "Description"))
	}
	c.LocalFlags().VisitAll(func(f *pflag.Flag) {
		kind, usage := pflag.UnquoteUsage(f)
		if !slices.Contains([]string{"", "0", "-1", "false", "[]"}, f.DefValue) {
			usage += " (default: '" + f.DefValue + "')"
		}
		b.WriteString(doctest.Row("`"+strings.TrimSpace("--"+f.Name+" "+kind)+"`", markdown(usage)))
	})
	fmt.Fprintf(b, "\n```sh%s\n```\n", strings.ReplaceAll("\n"+c.Example, "\n  ", "\n"))
}

func TestReferenceCLI(t *testing.T) {
	for _, name := range []string{envServer, envAdmin, envTLSCA, envContext} {
		t.Setenv(name, "") // they would show up as defaults
	}
	commands := documentedCommands(new(app).root())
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
		writeCommandReference(&b, c)
	}
	doctest.Check(t, "docs/reference/cli.md", b.String())
}

func TestHelp_EveryCommandHasExamplesThatParse(t *testing.T) {
	invocation, word := regexp.MustCompile(`mortarmq ([^|<>#\n]*)`), regexp.MustCompile(`'[^']*'|\S+`)
	for _, c := range documentedCommands(new(app).root()) {
		if c.Long == "" || !strings.Contains(c.Example, c.CommandPath()) {
			t.Errorf("%s lacks a description or an example", c.CommandPath())
		}
		for _, example := range invocation.FindAllStringSubmatch(c.Example, -1) {
			found, args, err := new(app).root().Find(word.FindAllString(example[1], -1))
			if err == nil {
				err = errors.Join(found.ParseFlags(args), found.ValidateArgs(found.Flags().Args()))
			}
			if err != nil {
				t.Errorf("%s: %v", example[0], err)
			}
		}
	}
}

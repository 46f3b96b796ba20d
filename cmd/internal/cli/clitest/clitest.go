// Package clitest renders the reference page of a command line and checks its help texts.
package clitest

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/internal/doctest"
)

// Documented returns c and the commands below it that have help of their own, in the order of the help.
func Documented(c *cobra.Command) (all []*cobra.Command) {
	if !c.HasParent() || !c.HasSubCommands() || c.Use != c.Name() {
		all = append(all, c)
	}
	for _, child := range c.Commands() {
		all = append(all, Documented(child)...)
	}
	return all
}

// helpCode matches what Markdown should show as code: quoted commands, flags and patterns.
var helpCode = regexp.MustCompile(`\B'[^'\n]+'\B|--format (json|value)|--[a-z][a-z0-9=-]*|[a-z.]+\*`)

func markdown(text string) string {
	return helpCode.ReplaceAllStringFunc(text, func(s string) string { return "`" + strings.Trim(s, "'") + "`" })
}

// WriteReference writes the section of the reference page for c. It omits footer from the end of the description.
func WriteReference(b *strings.Builder, c *cobra.Command, footer string) {
	fmt.Fprintf(b, "\n## %s\n\n`%s`\n", c.CommandPath(), c.UseLine())
	if others := aliasesOf(c); len(others) > 0 {
		fmt.Fprintf(b, "\nAliases: %s.\n", strings.Join(others, "; "))
	}
	for paragraph := range strings.SplitSeq(strings.TrimSuffix(c.Long, footer), "\n\n") {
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
		name := "`" + strings.TrimSpace("--"+f.Name+" "+kind) + "`"
		if f.Shorthand != "" {
			name += ", `-" + f.Shorthand + "`"
		}
		b.WriteString(doctest.Row(name, markdown(usage)))
	})
	fmt.Fprintf(b, "\n```sh%s\n```\n", strings.ReplaceAll("\n"+c.Example, "\n  ", "\n"))
}

// aliasesOf describes the aliases of each word in the path of c.
func aliasesOf(c *cobra.Command) (list []string) {
	if c.HasParent() {
		list = aliasesOf(c.Parent())
	}
	if len(c.Aliases) > 0 {
		list = append(list, "`"+strings.Join(c.Aliases, "` or `")+"` for `"+c.Name()+"`")
	}
	return list
}

// CheckExamples fails the test unless every command has a description and examples that parse.
func CheckExamples(t *testing.T, root func() *cobra.Command) {
	t.Helper()
	invocation, word := regexp.MustCompile(root().Name()+` ([^|<>#\n]*)`), regexp.MustCompile(`'[^']*'|\S+`)
	for _, c := range Documented(root()) {
		if c.Long == "" || !strings.Contains(c.Example, c.CommandPath()) {
			t.Errorf("%s lacks a description or an example", c.CommandPath())
		}
		for _, example := range invocation.FindAllStringSubmatch(c.Example, -1) {
			found, args, err := root().Find(word.FindAllString(example[1], -1))
			if err == nil {
				err = errors.Join(found.ParseFlags(args), found.ValidateArgs(found.Flags().Args()))
			}
			if err != nil {
				t.Errorf("%s: %v", example[0], err)
			}
		}
	}
}

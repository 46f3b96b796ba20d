// Package clitest renders the index of a command line and checks its help texts.
package clitest

import (
	"errors"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/internal/testkit/doctest"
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

// Index returns a Markdown table with the purpose of each command below root.
func Index(root *cobra.Command) string {
	table := doctest.Header("Command", "Purpose")
	for _, c := range Documented(root)[1:] {
		table += doctest.Row("`"+c.CommandPath()+"`", c.Short)
	}
	return table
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

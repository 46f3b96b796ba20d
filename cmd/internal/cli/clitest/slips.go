package clitest

import (
	"context"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
)

// Slips tries every command that changes something with each flag and argument empty, repeated and misspelled. The
// commands' actions are replaced, so nothing is changed.
type Slips struct {
	Root    func() *cobra.Command
	Execute func(ctx context.Context, root *cobra.Command, args []string) (*cobra.Command, error)
	Guard   *cli.Guard
	// OwnArguments lists the commands whose actions refuse an empty argument. They need a test of their own.
	OwnArguments []string
}

// Check fails the test if a slip reaches an action, unless the Guard lists it as an exception.
func (s Slips) Check(t *testing.T) {
	for _, entry := range slices.Concat(s.Guard.ReadOnly, s.Guard.LastWins, s.Guard.OwnEmpty, s.OwnArguments) {
		path, flag, hasFlag := strings.Cut(entry, " --")
		if c, _, _ := s.Root().Find(strings.Fields(path)); cli.Path(c) != path || (hasFlag && c.Flag(flag) == nil) {
			t.Errorf("the exception %q names nothing", entry)
		}
	}
	s.checkBelow(t, s.Root())
}

func (s Slips) checkBelow(t *testing.T, c *cobra.Command) {
	if s.Guard.Covers(c) && (!c.HasSubCommands() || c.Use != c.Name()) {
		t.Run(cli.Path(c), func(t *testing.T) {
			line := s.checkArguments(t, c)
			c.LocalFlags().VisitAll(func(f *pflag.Flag) { s.checkFlag(t, c, f, line) })
		})
	}
	for _, child := range c.Commands() {
		s.checkBelow(t, child)
	}
}

// want runs a line, and checks whether it reaches the action of c.
func (s Slips) want(t *testing.T, acts bool, c *cobra.Command, line []string, more ...string) {
	t.Helper()
	root, path, acted := s.Root(), strings.Fields(cli.Path(c)), false
	root.SetOut(io.Discard)
	root.SetErr(io.Discard)
	c, _, _ = root.Find(path)
	c.PreRunE = nil // it judges values, like the action
	c.RunE = func(*cobra.Command, []string) error {
		acted = true
		return nil
	}
	c.Flags().VisitAll(func(f *pflag.Flag) { delete(f.Annotations, cobra.BashCompOneRequiredFlag) })
	line = slices.Concat(path, line, more)
	if _, err := s.Execute(t.Context(), root, line); acted != acts || acted != (err == nil) {
		t.Errorf("%q: reached the action: %t; error: %v", line, acted, err)
	}
}

// checkArguments returns valid arguments. Any text is valid as a VALUE.
func (s Slips) checkArguments(t *testing.T, c *cobra.Command) []string {
	usage, _, _ := strings.Cut(c.Use, "--")
	names := slices.DeleteFunc(strings.Fields(usage), func(word string) bool { return word == strings.ToLower(word) })
	line := slices.Repeat([]string{"1"}, len(names))
	s.want(t, true, c, line)
	s.want(t, strings.Contains(usage, "..."), c, line, "1")
	for i, name := range names {
		if !slices.Contains(s.OwnArguments, cli.Path(c)) {
			s.want(t, strings.Contains(name, "VALUE"), c, slices.Replace(slices.Clone(line), i, i+1, ""))
		}
	}
	return line
}

func (s Slips) checkFlag(t *testing.T, c *cobra.Command, f *pflag.Flag, line []string) {
	flag := "--" + f.Name
	values := slices.DeleteFunc(strings.Fields("true false 1 2 1s 2s a=1 b=2 zstd none auto leader"),
		func(v string) bool { return f.Value.Set(v) != nil })
	if len(values) < 2 {
		t.Fatalf("add two valid values for %s to this test", flag)
	}
	first, second := flag+"="+values[0], flag+"="+values[1]
	s.want(t, true, c, line, first, first)
	s.want(t, s.Guard.MayRepeat(c, f), c, line, first, second)
	s.want(t, slices.Contains(s.Guard.OwnEmpty, cli.Path(c)+" "+flag), c, line, flag+"=")
	if f.NoOptDefVal == "" {
		s.want(t, false, c, line, flag)
		s.want(t, false, c, line, flag, "--json")
		s.want(t, false, c, line, "--timeout", first)
	} else {
		s.want(t, false, c, line, flag+"=ture")
	}
	for _, wrong := range []string{flag + "x", flag[:len(flag)-1], flag[1:], strings.ToUpper(flag)} {
		s.want(t, false, c, line, wrong+"="+values[0])
	}
}

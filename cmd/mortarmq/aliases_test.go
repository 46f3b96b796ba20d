package main

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/tests/harness"
)

func TestAliases_RunTheSameCommands(t *testing.T) {
	t.Setenv(invocation.EnvAdmin, startAdmin(t))
	for short, long := range map[string]string{
		"topic ls":                         "topics list",
		"topic info orders":                "topics describe orders",
		"group ls -t orders":               "groups list --topic orders",
		"group show billing -pt orders":    "groups describe billing --partitions --topic orders",
		"group describe billing -t=events": "groups describe billing --topic events",
		"help topic rm":                    "topics delete --help",
		"ctx rm -h":                        "context remove --help",
	} {
		want := mortarmq(t, "", strings.Fields(long)...)
		if got := mortarmq(t, "", strings.Fields(short)...); got != want || got.code != exit.OK {
			t.Errorf("%s: %+v\n%s: %+v", short, got, long, want)
		}
	}
}

// No alias hides a command, and a letter means the same in every command.
func TestAliases_AreUnambiguous(t *testing.T) {
	meanings := map[string]string{}
	synonyms := strings.NewReplacer("partitions", "partition", "limit", "count", "messages", "count")
	var check func(*cobra.Command)
	check = func(c *cobra.Command) {
		c.LocalFlags().VisitAll(func(f *pflag.Flag) { // this also panics if a letter is taken twice
			name := synonyms.Replace(f.Name)
			if other := meanings[f.Shorthand]; f.Shorthand != "" && other != "" && other != name {
				t.Errorf("%s: -%s is --%s, but elsewhere --%s", c.CommandPath(), f.Shorthand, f.Name, other)
			}
			meanings[f.Shorthand] = name
		})
		seen := map[string]bool{}
		for _, child := range c.Commands() {
			for _, name := range append([]string{child.Name()}, child.Aliases...) {
				if seen[name] {
					t.Errorf("%s %s names two commands", c.CommandPath(), name)
				}
				seen[name] = true
			}
			check(child)
		}
	}
	check(rootCommand(new(invocation.Invocation)))
}

func TestShortFlags_AWordIsNotAFlagWithAValue(t *testing.T) {
	t.Setenv(invocation.EnvServer, harness.LastingAddr()) // whatever gets as far as connecting exits with 3
	for args, about := range map[string]string{
		"pub t -key k v":        "did you mean --key?",
		"sub t -group=billing":  "did you mean --group?",
		"topics list -server x": "did you mean --server?",
		"pub t -keep":           "put a space between -k and its value",
		"sub t -egbilling":      "put a space between -g and its value",
		"sub t -l 5 -g g":       "--last cannot be used with",
		"sub t -l 5 --from 1h":  "--last cannot be used with",
		"pub t -- -keep":        "",
		"pub t --key -keep v":   "",
		"pub t -k -keep v":      "",
		"sub t -n5 -p0 -el 3":   "",
	} {
		want := exit.Usage
		if about == "" {
			want = exit.Unreachable
		}
		if r := mortarmq(t, "", strings.Fields(args)...); r.code != want || !strings.Contains(r.stderr, about) {
			t.Errorf("%s: exit code %d, want %d and %q: %s", args, r.code, want, about, r.stderr)
		}
	}
}

func TestAliases_AreCompleted(t *testing.T) {
	t.Setenv(invocation.EnvAdmin, startAdmin(t))
	for args, want := range map[string]string{
		"topic rm |":      "events orders",
		"consume t -g |":  "billing mail",
		"topic l|":        "list",
		"topic ls|":       "ls",
		"topics r|":       "rm remove",
		"prod|":           "produce",
		"group rm x -t |": "events orders",
	} {
		words := strings.Fields("__completeNoDesc " + args)
		words[len(words)-1] = strings.TrimSuffix(words[len(words)-1], "|")
		lines := strings.Fields(mortarmq(t, "", words...).stdout)
		if got := strings.Join(lines[:len(lines)-1], " "); got != want {
			t.Errorf("%s: %q, want %q", args, got, want)
		}
	}
}

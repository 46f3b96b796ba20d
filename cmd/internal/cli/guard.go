package cli

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Guard keeps a slip on the command line from widening a change. It refuses a command's own flags if they are empty,
// repeated with another value, or have swallowed the next flag. The fields list the exceptions, so a new command is
// guarded by default. Commands are named as by Path.
type Guard struct {
	// ReadOnly commands change nothing.
	ReadOnly []string
	// LastWins commands have flags that give values, which scripts override by repeating them. That never holds for
	// --topic and --group, which choose what is changed. An entry can also name one flag, as in OwnEmpty.
	LastWins []string
	// OwnEmpty has entries such as "pub --key": flags whose empty value the command itself interprets or refuses.
	OwnEmpty []string
}

// Path returns a command's path without the name of the program.
func Path(cmd *cobra.Command) string {
	_, path, _ := strings.Cut(cmd.CommandPath(), " ")
	return path
}

// Covers reports whether cmd changes something.
func (g *Guard) Covers(cmd *cobra.Command) bool {
	return cmd.HasParent() && !slices.Contains(g.ReadOnly, Path(cmd))
}

// Check examines the arguments of cmd before they are parsed.
func (g *Guard) Check(cmd *cobra.Command, args []string) (refusal error) {
	if !g.Covers(cmd) {
		return nil
	}
	flags, own, given := allFlags(cmd), cmd.LocalFlags(), map[string]string{}
	flags.SetOutput(io.Discard)
	_ = flags.ParseAll(args, func(f *pflag.Flag, value string) error { // cobra reports errors of syntax
		earlier, repeated := given[f.Name]
		switch given[f.Name] = value; {
		case isFlag(flags, value) && slices.Contains(args, value):
			refusal = fmt.Errorf("--%s has no value before %s: is a shell variable unset? "+
				"If that is the value, write --%[1]s=%[2]s", f.Name, value)
		case own.Lookup(f.Name) == nil:
		case value == "" && !slices.Contains(g.OwnEmpty, Path(cmd)+" --"+f.Name):
			refusal = fmt.Errorf("--%s is empty: is a shell variable unset?", f.Name)
		case value != "" && f.Value.Type() == "stringSlice" && slices.Contains(strings.Split(value, ","), ""):
			refusal = fmt.Errorf("--%s is %q, with an empty element: is a shell variable unset?", f.Name, value)
		case repeated && value != earlier && !g.MayRepeat(cmd, f):
			refusal = fmt.Errorf("--%s is given twice, as %q and %q: give it once", f.Name, earlier, value)
		}
		return refusal
	})
	return refusal
}

// MayRepeat reports whether a flag of cmd may be given again with another value. Lists and switches always may.
func (g *Guard) MayRepeat(cmd *cobra.Command, f *pflag.Flag) bool {
	_, list := f.Value.(pflag.SliceValue)
	return list || f.Value.Type() == "bool" || slices.Contains(g.LastWins, Path(cmd)+" --"+f.Name) ||
		(slices.Contains(g.LastWins, Path(cmd)) && f.Name != "topic" && f.Name != "group")
}

func allFlags(cmd *cobra.Command) *pflag.FlagSet {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.AddFlagSet(cmd.LocalFlags())
	flags.AddFlagSet(cmd.InheritedFlags())
	return flags
}

func isFlag(flags *pflag.FlagSet, word string) bool {
	word, _, _ = strings.Cut(word, "=")
	if name, long := strings.CutPrefix(word, "--"); long {
		return flags.Lookup(name) != nil
	}
	return len(word) >= 2 && word[0] == '-' && flags.ShorthandLookup(word[1:2]) != nil &&
		!strings.ContainsFunc(word[2:], isNotDigit)
}

package cli

import (
	"fmt"
	"strings"
	"unicode"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// aliases are the other names of every command with a name.
var aliases = map[string][]string{
	"topics":   {"topic"},
	"groups":   {"group"},
	"context":  {"contexts", "ctx"},
	"list":     {"ls"},
	"delete":   {"rm", "remove"},
	"remove":   {"rm", "delete"},
	"describe": {"info", "show"},
	"show":     {"info", "describe"},
	"pub":      {"publish", "produce"},
	"sub":      {"subscribe", "consume"},
}

// AddAliases gives the commands below c their aliases, and adds those to shell completion.
func AddAliases(c *cobra.Command) {
	for _, child := range c.Commands() {
		child.Aliases = append(child.Aliases, aliases[child.Name()]...)
		AddAliases(child)
	}
	if c.HasSubCommands() && c.ValidArgsFunction == nil {
		c.ValidArgsFunction = completeAlias
	}
}

// completeAlias offers an alias only if no command's name matches, so that each command is listed once.
func completeAlias(c *cobra.Command, args []string, prefix string) (found []string, _ cobra.ShellCompDirective) {
	for _, child := range c.Commands() {
		if len(args) > 0 || (child.IsAvailableCommand() && strings.HasPrefix(child.Name(), prefix)) {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		for _, alias := range child.Aliases {
			if strings.HasPrefix(alias, prefix) {
				found = append(found, cobra.CompletionWithDesc(alias, child.Short))
			}
		}
	}
	return found, cobra.ShellCompDirectiveNoFileComp
}

// CheckShortFlags refuses a word such as -key, which pflag would read as -k with the value "ey". It is more likely a
// long flag with one dash, or a message that needs "--" before it.
func CheckShortFlags(cmd *cobra.Command, args []string) error {
	flags := allFlags(cmd)
	takesValue := func(f *pflag.Flag) bool { return f != nil && f.NoOptDefVal == "" }
	for i := 0; i < len(args) && args[i] != "--"; i++ {
		word := args[i]
		if long, ok := strings.CutPrefix(word, "--"); ok {
			if takesValue(flags.Lookup(long)) {
				i++
			}
			continue
		}
		for at := 1; at < len(word) && word[0] == '-'; at++ {
			f, value := flags.ShorthandLookup(word[at:at+1]), word[at+1:]
			if f != nil && !takesValue(f) {
				continue
			}
			if f != nil && value == "" {
				i++
			} else if f != nil && value[0] != '=' && strings.ContainsFunc(value, isNotDigit) {
				return ambiguousFlag(flags, word, f)
			}
			break
		}
	}
	return nil
}

func isNotDigit(r rune) bool { return !unicode.IsDigit(r) }

func ambiguousFlag(flags *pflag.FlagSet, word string, short *pflag.Flag) error {
	if name, _, _ := strings.Cut(word[1:], "="); flags.Lookup(name) != nil {
		return fmt.Errorf("unknown flag: -%s (did you mean --%[1]s?)", name)
	}
	return fmt.Errorf("%q is ambiguous: put a space between -%s and its value, or -- before an argument that begins "+
		"with a dash", word, short.Shorthand)
}

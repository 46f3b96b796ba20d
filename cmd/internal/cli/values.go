package cli

import (
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/internal/parse"
)

// sizeFlag adds the syntax of parse.Size to an integer flag.
type sizeFlag struct{ pflag.Value }

// AcceptSize makes an integer flag also accept sizes such as 64MiB.
func AcceptSize(flags *pflag.FlagSet, name string) {
	f := flags.Lookup(name)
	f.Value = sizeFlag{f.Value}
}

func (f sizeFlag) Set(s string) error {
	if f.Value.Set(s) == nil {
		return nil
	}
	n, err := parse.Size(s)
	if err != nil {
		return err
	}
	return f.Value.Set(strconv.FormatUint(n, 10))
}

func (sizeFlag) Type() string { return "size" }

// keywordFlag is a string flag whose keywords match in any case. Other values pass unchanged, for the command to check.
type keywordFlag struct {
	pflag.Value
	keywords []string
}

// Keywords declares the keywords of a string flag, for parsing and for shell completion.
func Keywords(c *cobra.Command, name string, keywords ...string) {
	f := c.Flags().Lookup(name)
	f.Value = keywordFlag{f.Value, keywords}
	CompleteFlag(c, name, Choices(keywords...))
}

func (f keywordFlag) Set(s string) error {
	if lower := strings.ToLower(strings.TrimSpace(s)); slices.Contains(f.keywords, lower) {
		s = lower
	}
	return f.Value.Set(s)
}

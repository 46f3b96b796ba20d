package main

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/cmd/internal/parse"
)

// sizeFlag adds the syntax of parse.Size to an integer flag.
type sizeFlag struct{ pflag.Value }

// acceptSize makes an integer flag also accept sizes such as 64MiB.
func acceptSize(flags *pflag.FlagSet, name string) {
	f := flags.Lookup(name)
	f.Value = sizeFlag{f.Value}
}

// Set implements pflag.Value.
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

// Type implements pflag.Value.
func (sizeFlag) Type() string { return "size" }

// keywordFlag is a string flag whose keywords match in any case. Other values pass unchanged, for the command to check.
type keywordFlag struct {
	pflag.Value
	keywords []string
}

// keywords declares the keywords of a string flag, for parsing and for shell completion.
func (a *app) keywords(c *cobra.Command, name string, keywords ...string) {
	f := c.Flags().Lookup(name)
	f.Value = keywordFlag{f.Value, keywords}
	a.completeFlag(c, name, choices(keywords...))
}

// Set implements pflag.Value.
func (f keywordFlag) Set(s string) error {
	if lower := strings.ToLower(strings.TrimSpace(s)); slices.Contains(f.keywords, lower) {
		s = lower
	}
	return f.Value.Set(s)
}

// parseTime reads the value of a time flag, and echoes it if the time zone had to be assumed.
func (a *app) parseTime(flag, s string) (time.Time, error) {
	t, local, err := parse.Time(s, now())
	if err != nil {
		return t, usagef("--%s is %q: %w", flag, s, err)
	}
	if local {
		a.note("--%s has no time zone; using local time %s", flag, t.Format("2006-01-02T15:04:05.999-07:00"))
	}
	return t, nil
}

// noEmptyFlags refuses flags that were given without a value where that can't be meant.
func noEmptyFlags(cmd *cobra.Command, _ []string) (err error) {
	cmd.Flags().Visit(func(f *pflag.Flag) {
		switch f.Name {
		case "server", "admin", "context", "topic", "group", "key-separator", "file", "from", "delay", "exec", "tag", "id":
			if err == nil && f.Value.String() == "" {
				err = fmt.Errorf("--%s is empty: is a shell variable unset?", f.Name)
			}
		}
	})
	return err
}

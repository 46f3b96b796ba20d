package main

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/internal/parse"
)

// durationFlag is a flag value in the syntax of parse.Duration.
type durationFlag struct {
	value    *time.Duration
	positive bool // 0 is not allowed
}

// Set implements pflag.Value.
func (f durationFlag) Set(s string) error {
	d, err := parse.Duration(s)
	switch {
	case err != nil:
		return err
	case f.positive && d <= 0:
		return errors.New("use more than 0, such as 10s or 500ms")
	}
	*f.value = d
	return nil
}

func (f durationFlag) String() string {
	if *f.value == 0 {
		return "0" // the form that pflag does not show as a default
	}
	return f.value.String()
}

// Type implements pflag.Value.
func (durationFlag) Type() string { return "duration" }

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

// flagError says what is wrong with a flag in the user's words: the packages below name the function that failed.
func flagError(cmd *cobra.Command, err error) error {
	var value *pflag.InvalidValueError
	var unknown *pflag.NotExistError
	switch {
	case errors.As(err, &value):
		if n := (*strconv.NumError)(nil); errors.As(err, &n) {
			if errors.Is(n, strconv.ErrRange) && strings.HasPrefix(value.GetValue(), "-") {
				return fmt.Errorf("--%s is %q: use a larger number", value.GetFlag().Name, value.GetValue())
			}
			if errors.Is(n, strconv.ErrRange) {
				return fmt.Errorf("--%s is %q: use a smaller number", value.GetFlag().Name, value.GetValue())
			}
			wanted := "a number"
			if kind := value.GetFlag().Value.Type(); strings.Contains(kind, "int") {
				wanted = "a whole number"
				if strings.HasPrefix(kind, "uint") {
					wanted += " that is not negative"
				}
			} else if kind == "bool" {
				wanted = "true or false"
			}
			return fmt.Errorf("--%s is %q: use %s", value.GetFlag().Name, value.GetValue(), wanted)
		}
		return fmt.Errorf("--%s is %q: %w", value.GetFlag().Name, value.GetValue(), errors.Unwrap(value))
	case errors.As(err, &unknown):
		if near := nearFlags(cmd, unknown.GetSpecifiedName()); len(near) > 0 {
			return fmt.Errorf("%w (did you mean %s?)", err, strings.Join(near, " or "))
		}
	}
	return err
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

// nearFlags returns the flags that may have been meant, by the measure that cobra has for commands.
func nearFlags(cmd *cobra.Command, name string) (near []string) {
	if len(name) < 3 {
		return nil
	}
	names := &cobra.Command{SuggestionsMinimumDistance: 2}
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		names.AddCommand(&cobra.Command{Use: f.Name, Run: func(*cobra.Command, []string) {}})
		if strings.HasPrefix(name, f.Name) {
			near = append(near, "--"+f.Name)
		}
	})
	for _, flag := range names.SuggestionsFor(name) {
		if !slices.Contains(near, "--"+flag) {
			near = append(near, "--"+flag)
		}
	}
	return near
}

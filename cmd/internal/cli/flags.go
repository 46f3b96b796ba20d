package cli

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

// Duration is a flag value in the syntax of parse.Duration.
type Duration struct {
	Value    *time.Duration
	Positive bool // 0 is not allowed
}

// Set implements pflag.Value.
func (f Duration) Set(s string) error {
	d, err := parse.Duration(s)
	switch {
	case err != nil:
		return err
	case f.Positive && d <= 0:
		return errors.New("use more than 0, such as 10s or 500ms")
	}
	*f.Value = d
	return nil
}

func (f Duration) String() string {
	if *f.Value == 0 {
		return "0" // the form that pflag does not show as a default
	}
	return f.Value.String()
}

// Type implements pflag.Value.
func (Duration) Type() string { return "duration" }

// FlagError says what is wrong with a flag in the user's words: the packages below name the function that failed.
func FlagError(cmd *cobra.Command, err error) error {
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
		if args := cmd.Flags().Args(); cmd.HasSubCommands() && len(args) > 0 {
			if err := cmd.ValidateArgs(args); err != nil {
				return err // the flag belongs to a command that does not exist
			}
		}
		if near := nearFlags(cmd, unknown.GetSpecifiedName()); len(near) > 0 {
			return fmt.Errorf("%w (did you mean %s?)", err, strings.Join(near, " or "))
		}
	}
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

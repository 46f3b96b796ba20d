package cli

import (
	"context"
	"time"

	"github.com/spf13/cobra"
)

// completionTimeout bounds how long a shell waits for completions.
const completionTimeout = 2 * time.Second

// Lister lists the candidates for a completion.
type Lister func(context.Context) ([]string, error)

// CompleteArg completes a command's first argument from list. If list fails, there are no candidates.
func CompleteArg(list Lister) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return candidates(cmd.Context(), list)
	}
}

func candidates(ctx context.Context, list Lister) ([]string, cobra.ShellCompDirective) {
	if ctx == nil {
		ctx = context.Background()
	}
	ctx, cancel := context.WithTimeout(ctx, completionTimeout)
	defer cancel()
	names, err := list(ctx)
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp | cobra.ShellCompDirectiveError
	}
	return names, cobra.ShellCompDirectiveNoFileComp
}

// CompleteFlag completes the value of a flag from a list.
func CompleteFlag(c *cobra.Command, flag string, list Lister) {
	complete := func(cmd *cobra.Command, _ []string, _ string) ([]string, cobra.ShellCompDirective) {
		return candidates(cmd.Context(), list)
	}
	if err := c.RegisterFlagCompletionFunc(flag, complete); err != nil { // there is no such flag
		panic(err)
	}
}

// Choices lists a fixed set of values.
func Choices(values ...string) func(context.Context) ([]string, error) {
	return func(context.Context) ([]string, error) { return values, nil }
}

package cli

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
)

// Action adapts f to cobra. An error without an exit code gets exit.Local.
func Action(f func(ctx context.Context, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		return exit.OrLocal(f(cmd.Context(), args))
	}
}

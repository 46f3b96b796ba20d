// Package dump implements the command dump, which prints and verifies the files of a data directory without a broker.
package dump

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
)

// options are the flags of dump.
type options struct {
	check    bool
	maxValue int
}

// Command returns the command dump.
func Command(inv *invocation.Invocation) *cobra.Command {
	var o options
	c := &cobra.Command{
		Use:   "dump FILE...|DIR",
		Short: "Inspect and verify data files (Linux only)",
		Long: `Print segments, indexes, checkpoints, journals, marks, ledgers, the metadata log and snapshots record by
record. Directories are read recursively. dump needs no broker and never writes. Linux only.

A batch is verified and printed as a batch line, followed by a record line for each of its messages.

Damage is reported with its offset and cause, printing continues after it where possible, and the exit
code is 1. A file that a running broker is writing may appear torn at its end. An incomplete *.tmp file,
which a full disk or a crash can leave behind, is not damage: its type is unfinished.

In a directory, missing segments, partitions, logs, snapshots and journals are damage too. Give the whole
data directory to find them all.

Columns: file, offset, type, fields (as name=value). With --json each line is an object.`,
		Example: `  mortarmq dump data/topics/1/0
  mortarmq dump --check data
  mortarmq dump --json data/metadata | jq 'select(.type == "record")'`,
		Args: cli.AtLeastOne,
	}
	c.Flags().BoolVar(&o.check, "check", false, "print damage only")
	c.Flags().IntVar(&o.maxValue, "max-value", 64, "print at most this many bytes of keys and values; -1 prints all")
	cli.AcceptSize(c.Flags(), "max-value")
	c.RunE = cli.Action(func(ctx context.Context, args []string) error {
		return run(ctx, inv, &o, args)
	})
	return c
}

package main

import (
	"context"

	"github.com/spf13/cobra"
)

// dumpOptions are the flags of dump.
type dumpOptions struct {
	check    bool
	maxValue int
}

func (a *app) dumpCommand() *cobra.Command {
	var o dumpOptions
	c := &cobra.Command{
		Use:   "dump FILE...|DIR",
		Short: "Print what is in the files of a data directory, and what is wrong with them",
		Long: `Print the content of segments, indexes, checkpoints, journals, marks, ledgers, the metadata log and snapshots, record by
record, without a broker. Of a directory every file of it is printed.

A line has the file, the offset in it, what is there and its fields; with --json it is an object. Damage is reported with
offset and reason, what lies behind it is printed where that is possible, and the exit code is 1. A file that a running
broker is writing may look torn at its end. Nothing is ever written.`,
		Example: `  mortarmq dump data/topics/1/0
  mortarmq dump --check data
  mortarmq dump --json data/metadata | jq 'select(.type == "record")'`,
		Args: atLeastOne,
	}
	c.Flags().BoolVar(&o.check, "check", false, "print damage only")
	c.Flags().IntVar(&o.maxValue, "max-value", 64, "print at most this many bytes of keys and values; -1 prints all")
	acceptSize(c.Flags(), "max-value")
	c.RunE = does(func(ctx context.Context, args []string) error {
		return a.dump(ctx, &o, args)
	})
	return c
}

package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
)

// restoreOptions are the flags of restore.
type restoreOptions struct {
	dataDir          string
	nodeID           int
	clustered        bool // --node-id was given
	clusterName      string
	journalFileBytes int64
	shards           int
	aboveEpoch       uint32
	dryRun           bool
}

func restoreCommand(inv *invocation.Invocation) *cobra.Command {
	var o restoreOptions
	c := &cobra.Command{
		Use:   "restore DIR --data-dir D",
		Short: "Create a broker's data directory from a backup (Linux only)",
		Long: `Create a data directory from the backup in DIR, verifying every checksum. Run it on the broker's host, as
the broker's user. Linux only; no broker is needed.

Without --node-id the result is a standalone broker. For a cluster, restore the same backup on each of
the three hosts with that node's --node-id, and then start all three. The backup may come from either
kind. The result has a new cluster id, so it cannot join the cluster that the backup came from.

restore never overwrites data. The directory must be missing or empty, or hold an earlier restore that
no broker has started on. In that case only what is new in the backup is copied. Brokers refuse the
directory of an interrupted restore; run the command again to finish it.

--shards divides the data among more shards. Use the same count in every run and on every node. It can
never be lowered. See docs/operating/add-shards.md. For a backup in a directory named switch, write ./switch.

The result keeps the backup's feature level. The time since the backup does not count toward retention.

The result skips over a thousand leader epochs, and more the older the backup is, because running Kafka
clients ignore a leader whose epoch is not above those they have seen. If that is not enough, pass the
highest value that mortarmq_leader_epoch has had to --above-epoch.

Columns: cluster_id, backup_time, final, copied_bytes, kept_bytes. With --dry-run: shard, directory,
partitions, bytes, free_bytes.`,
		Example: `  mortarmq restore /backup/mortarmq --data-dir /var/lib/mortarmq
  mortarmq restore /backup/mortarmq --data-dir /var/lib/mortarmq --node-id 0
  mortarmq restore /backup/mortarmq --data-dir /srv/mortarmq --shards 4 --dry-run`,
		Args:              cli.Names(1),
		ValidArgsFunction: cobra.FixedCompletions(nil, cobra.ShellCompDirectiveFilterDirs),
	}
	f := c.Flags()
	f.StringVar(&o.dataDir, "data-dir", "", "the data `directory` to create (required)")
	f.IntVar(&o.nodeID, "node-id", 0, "restore the cluster node with this node_id (default: a standalone broker)")
	f.StringVar(&o.clusterName, "cluster-name", "",
		"a `name` that goes into the cluster id, to tell apart several restores of one backup")
	f.Int64Var(&o.journalFileBytes, "journal-file-bytes", 0,
		"the broker's journal_file_bytes, if it is not the default")
	f.IntVar(&o.shards, "shards", 0, "the `number` of shards, a multiple of the backup's (default: the backup's)")
	f.Uint32Var(&o.aboveEpoch, "above-epoch", 0, "a leader `epoch` that the result must start above")
	f.BoolVar(&o.dryRun, "dry-run", false, "print the space and memory that the result needs, and write nothing")
	cli.AcceptSize(f, "journal-file-bytes")
	c.RunE = cli.Action(func(ctx context.Context, args []string) error {
		o.clustered = f.Changed("node-id")
		if err := o.validate(); err != nil {
			return err
		}
		return runRestore(ctx, inv, args[0], &o)
	})
	c.AddCommand(restoreSwitch(inv))
	return c
}

// validate applies the limits of the broker's settings of the same names.
func (o *restoreOptions) validate() error {
	const maxNodeID = 65534
	switch size := o.journalFileBytes; {
	case o.dataDir == "":
		return exit.Usagef("--data-dir is required: name the directory to restore into")
	case o.nodeID < 0 || o.nodeID > maxNodeID:
		return exit.Usagef("--node-id is %d: use the node's node_id, 0 to %d", o.nodeID, maxNodeID)
	case o.shards < 0:
		return exit.Usagef("--shards is %d: use a multiple of the backup's count", o.shards)
	case size != 0 && (size < 2<<20 || size > 1<<30 || size%4096 != 0):
		return exit.Usagef("--journal-file-bytes is %d: use 2MiB to 1GiB, in multiples of 4KiB", size)
	}
	return refuseURL(o.dataDir)
}

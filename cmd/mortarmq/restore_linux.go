package main

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/internal/memlimit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/restore"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/internal/backup"
	"github.com/mortarmq/mortarmq/internal/volume"
	"github.com/mortarmq/mortarmq/wal"
)

// restoreRow is the result of restore.
type restoreRow struct {
	ClusterID   string `json:"cluster_id"`
	BackupTime  string `json:"backup_time"`
	Final       bool   `json:"final"`
	CopiedBytes int64  `json:"copied_bytes"`
	KeptBytes   int64  `json:"kept_bytes"`
}

// shardPlanRow is a line of restore --dry-run.
type shardPlanRow struct {
	Shard      int    `json:"shard"`
	Directory  string `json:"directory"`
	Partitions int    `json:"partitions"`
	Bytes      int64  `json:"bytes"`
	FreeBytes  int64  `json:"free_bytes"`
}

func runRestore(ctx context.Context, inv *invocation.Invocation, from string, o *restoreOptions) error {
	if o.aboveEpoch > restore.MaxAboveEpoch {
		return exit.Usagef("--above-epoch is %d: use the old brokers' mortarmq_leader_epoch, at most %d",
			o.aboveEpoch, restore.MaxAboveEpoch)
	}
	b, err := openBackup(from)
	if err != nil {
		return err
	}
	defer b.Close()
	var done, total atomic.Int64
	options := restore.Options{
		DataDir: o.dataDir, ClusterName: o.clusterName, JournalFileBytes: o.journalFileBytes, Shards: o.shards,
		AboveEpoch: wal.Epoch(o.aboveEpoch),
		Progress: func(d, t int64) {
			total.Store(t)
			done.Store(d)
		},
		Waiting: func(path string, waited time.Duration) {
			fmt.Fprintf(inv.Stderr, "waited %v for a killed broker's write to %s\n", waited, path)
		},
	}
	if o.clustered {
		options.Node = replica.NodeID(o.nodeID + 1)
	}
	warnOfUnusedShardDirectory(inv, o.dataDir, cmp.Or(o.shards, len(b.Shards)), len(b.Shards))
	if o.dryRun {
		return printRestorePlan(inv, b, options)
	}
	stop := inv.Progress(func() string {
		return "restoring " + cli.ProgressBar(uint64(done.Load()), uint64(total.Load()))
	})
	result, err := restore.Run(ctx, b, options)
	stop()
	if errors.Is(err, context.Canceled) {
		return errors.New("interrupted; run the same command again to finish the restore")
	} else if err != nil {
		return err
	}
	if o.clustered {
		inv.Hint("start all three nodes once each is restored; they must show the same cluster id")
	}
	return invocation.PrintRow(inv, restoreRow{
		ClusterID: hex.EncodeToString(result.ClusterID[:]), BackupTime: b.Created.UTC().Format(time.RFC3339),
		Final: b.Final, CopiedBytes: result.Copied, KeptBytes: result.Kept,
	})
}

func runSwitch(inv *invocation.Invocation, b *backup.Backup, dataDir string, dryRun bool) error {
	if dryRun {
		return restore.CheckSwitch(b, dataDir)
	}
	if err := restore.Switch(b, dataDir); err != nil {
		return err
	}
	inv.Hint("start the broker; its old data is in %s", filepath.Join(dataDir, restore.OldDir))
	return nil
}

// warnOfUnusedShardDirectory warns if dir has a shard-N directory, probably a mount point, that no shard will use.
func warnOfUnusedShardDirectory(inv *invocation.Invocation, dir string, shards, backupShards int) {
	if prepared := volume.Prepared(dir); prepared > shards {
		nextMultiple := (prepared + backupShards - 1) / backupShards * backupShards
		inv.Note("warning: %s stays unused, because the shard count is %d; --shards %d would use it",
			volume.Dir(dir, prepared-1), shards, nextMultiple)
	}
}

// printRestorePlan prints what a restore would write. It then returns the reason why that is not possible, if any.
func printRestorePlan(inv *invocation.Invocation, b *backup.Backup, options restore.Options) error {
	shards, refusal := restore.Plan(b, options)
	if shards == nil {
		return refusal
	}
	rows := make([]shardPlanRow, len(shards))
	for i, s := range shards {
		rows[i] = shardPlanRow{i, s.Dir, s.Partitions, s.Bytes, s.FreeBytes}
	}
	if err := invocation.PrintRows(inv, rows); err != nil {
		return err
	}
	inv.Note("the broker needs %s of memory for a heavy load; this host or container has %s",
		cli.Bytes(uint64(memlimit.Needed(len(shards)))), cli.Bytes(uint64(memlimit.ReadHost().Available())))
	return refusal
}

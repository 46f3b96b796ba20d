package main

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/restore"
	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/internal/backup"
)

// restoreRow is the result of restore.
type restoreRow struct {
	ClusterID   string `json:"cluster_id"`
	BackupTime  string `json:"backup_time"`
	Final       bool   `json:"final"`
	CopiedBytes int64  `json:"copied_bytes"`
	KeptBytes   int64  `json:"kept_bytes"`
}

func runRestore(ctx context.Context, inv *invocation.Invocation, from string, o *restoreOptions) error {
	b, err := backup.Open(from)
	if errors.Is(err, backup.ErrNotBackup) || errors.Is(err, fs.ErrNotExist) {
		return exit.Usagef("%w", err)
	} else if err != nil {
		return err
	}
	defer b.Close()
	var done, total atomic.Int64
	options := restore.Options{
		DataDir: o.dataDir, ClusterName: o.clusterName, JournalFileBytes: o.journalFileBytes,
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

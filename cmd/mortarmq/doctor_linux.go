package main

import (
	"context"
	"os"
	"time"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/internal/memlimit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/doctor"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/volume"
)

func examine(ctx context.Context, inv *invocation.Invocation, dir string, d time.Duration) ([]doctor.Finding, error) {
	if info, err := os.Stat(dir); err != nil {
		return nil, exit.Usagef("%w: name the data directory, or the directory that will hold it", err)
	} else if !info.IsDir() {
		return nil, exit.Usagef("%q is not a directory", dir)
	}
	inv.Hint("checking this host and the directory %q for %v", dir, d)
	findings := doctor.Run(ctx, dir, d)
	if ctx.Err() != nil {
		return nil, invocation.ErrInterrupted
	}
	host, shards := memlimit.ReadHost(), volume.Prepared(dir)
	return append(findings, doctor.JudgeMemoryLimit(host, shards), doctor.CheckReceiveBuffers(host, shards)), nil
}

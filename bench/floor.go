package bench

import (
	"context"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/bench/internal/load"
)

// floorName names the minimal durable server of package floor, both as a system of the Versus workload and as the case
// beside publish-sync.
const floorName = "floor"

// floorKind, followed by the path of a prepared file, makes RunEchoServer serve as the floor.
const floorKind = "floor:"

// startFloor starts the floor in a process of its own, so that its CPU time can be measured like a broker's.
func startFloor(ctx context.Context, cfg *Config, path string) (*echoProcess, error) {
	if err := prepareZeroed(path, cfg.limitFileBytes); err != nil {
		return nil, err
	}
	return startEcho(ctx, floorKind+path)
}

func floorLatency(ctx context.Context, r *runner, s *Sample) error {
	path := filepath.Join(r.dir, "limit")
	defer os.Remove(path)
	server, err := startFloor(ctx, r.cfg, path)
	if err != nil {
		return err
	}
	defer server.stop()
	job := load.Job{Kind: load.Single, Size: s.Size, Duration: r.cfg.Duration / 2}
	res, err := load.NewFloor(server.addr).Run(ctx, job, new(atomic.Uint64))
	if err == nil {
		s.Latency = quantiles(res.Latency)
	}
	return err
}

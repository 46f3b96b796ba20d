package bench

import (
	"cmp"
	"context"
	"slices"

	"github.com/mortarmq/mortarmq/bench/features"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
)

// RowNames returns what Config.Rows may have: the names of the rows, and those of the cells of package features.
func RowNames() []string { return slices.Concat(rows.Names(), features.Names()) }

// cells returns the selected cells.
func (c *Config) cells() []features.Cell {
	return slices.DeleteFunc(features.All(), func(cell features.Cell) bool { return !slices.Contains(c.Rows, cell.Name()) })
}

// runCells measures the selected cells, and adds their samples to those of the rows.
func (a *arena) runCells(ctx context.Context) error {
	cfg := a.cfg
	r := features.Runner{Settings: cfg.Settings, Dir: a.dir, Rounds: cfg.Rounds, Length: cfg.Duration, Log: a.log}
	r.Record = func(samples []results.Sample) {
		a.samples = append(a.samples, samples...)
		if cfg.Checkpoint != nil {
			cfg.Checkpoint(a.samples)
		}
	}
	if cfg.shortened {
		r.Rounds = cmp.Or(r.Rounds, 1)
	}
	if cfg.Profile {
		r.Profiles = &a.profiles
	}
	return r.Run(ctx, cfg.cells())
}

// Command history runs seeds of the history test, and exits with 1 if any breaks a promise. See
// docs/internals/history-test.md.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/mortarmq/mortarmq/tests/history"
)

type options struct {
	first, seeds     uint64
	repeat, parallel int
	commit           string
	basic, plans     bool
	patience         time.Duration
}

func main() {
	var o options
	flag.Uint64Var(&o.first, "first", rand.Uint64N(1e9), "the first seed; a random one unless given")
	flag.Uint64Var(&o.seeds, "seeds", 1, "how many consecutive seeds to run")
	flag.IntVar(&o.repeat, "repeat", 1, "how often to run each seed")
	flag.IntVar(&o.parallel, "parallel", 4, "how many seeds run at once")
	flag.StringVar(&o.commit, "commit", "", "test the programs and clients of this commit instead of the working tree")
	flag.BoolVar(&o.basic, "basic", false, "use only what needs no Java, Node.js, Python or etcd; seeds then have other plans")
	flag.BoolVar(&o.plans, "plans", false, "print the plans and run nothing")
	flag.DurationVar(&o.patience, "patience", history.DefaultPatience, "how long a run may go without progress")
	flag.Parse()
	if flag.NArg() > 0 || o.seeds == 0 || o.repeat < 1 || o.parallel < 1 || o.patience <= 0 {
		fmt.Fprintln(os.Stderr, "history: it takes only flags, and --seeds, --repeat, --parallel and --patience must be positive")
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	err := run(ctx, &o, os.Stdout)
	if stop(); err != nil {
		fmt.Fprintln(os.Stderr, "history:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, o *options, out io.Writer) error {
	if o.plans {
		for i := range o.seeds {
			fmt.Fprintf(out, "seed %d: %s\n", o.first+i, history.NewPlan(o.first+i, o.basic))
		}
		return nil
	}
	programs, err := history.Build(ctx, o.commit)
	if err != nil {
		return err
	}
	defer programs.Close()
	var mu sync.Mutex
	var failed []uint64
	runs, ctx := errgroup.WithContext(ctx)
	runs.SetLimit(o.parallel)
	for i := uint64(0); i < o.seeds*uint64(o.repeat) && ctx.Err() == nil; i++ {
		runs.Go(func() error {
			r, err := programs.Run(ctx, history.NewPlan(o.first+i/uint64(o.repeat), o.basic), o.patience)
			if err != nil {
				return err
			}
			mu.Lock()
			defer mu.Unlock()
			if fmt.Fprintln(out, r); len(r.Violations) > 0 {
				failed = append(failed, r.Plan.Seed)
			}
			return nil
		})
	}
	if err := runs.Wait(); err != nil {
		return err
	}
	if slices.Sort(failed); len(failed) > 0 {
		return fmt.Errorf("%d of %d runs failed: seeds %v", len(failed), o.seeds*uint64(o.repeat), failed)
	}
	fmt.Fprintf(out, "seeds %d to %d are clean\n", o.first, o.first+o.seeds-1)
	return nil
}

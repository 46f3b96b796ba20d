// Command sim runs many seeds of the cluster simulator and prints what they went through. It fails if an invariant was broken,
// or a fault or situation that counts occurred too rarely.
package main

import (
	"fmt"
	"os"
	"runtime/debug"
	"runtime/pprof"
	"time"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/tests/faults/sim"
)

// progressEvery is how often a line tells how far the runs are.
const progressEvery = 10 * time.Second

// coverageFrom is from how many seeds on what occurred must be complete.
const coverageFrom = 500

// gcPercent trades memory for less garbage collection.
const gcPercent = 400

func main() {
	o := sim.ManyOptions{}
	flags := pflag.NewFlagSet("sim", pflag.ExitOnError)
	flags.Uint64Var(&o.First, "first", 1, "the first seed")
	flags.Uint64Var(&o.Count, "seeds", 2000, "number of seeds to run")
	flags.Uint64Var(&o.Stride, "stride", 1, "distance between seeds, to run only one plot or workload")
	flags.IntVar(&o.Workers, "workers", 0, "number of seeds to run in parallel (0: one per CPU)")
	flags.IntVar(&o.Run.Logs, "logs", -1, "number of journals per node (-1: one to three, depending on the seed)")
	trace := flags.Bool("trace", true, "print the event trace of each failed run")
	flags.IntVar(&o.MaxFailures, "max-failures", 3, "stop after this many failures")
	mutants := flags.Bool("mutants", false, "check that injected bugs are detected: those named as arguments, or all (requires -tags=mutants)")
	record := flags.String("record", "", "with --mutants, update the seeds in this file: tests/faults/sim/mutant_seeds.go")
	digests := flags.Bool("digests", false, "print a checksum of what happened in each run, to compare machines or builds")
	profile := flags.String("cpuprofile", "", "write a CPU profile to this file")
	log := flags.Bool("log", false, "print what the nodes log; use it with --seeds 1")
	_ = flags.Parse(os.Args[1:])
	if *log {
		o.Run.Log = os.Stdout
	}
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(gcPercent)
	}

	if *mutants {
		os.Exit(checkMutants(o, flags.Args(), *record))
	}
	if *profile != "" {
		f, err := os.Create(*profile)
		if err == nil {
			err = pprof.StartCPUProfile(f)
		}
		if err != nil {
			fmt.Fprintln(os.Stderr, "sim: cannot write the CPU profile:", err)
			os.Exit(2)
		}
	}
	last := time.Now()
	o.Progress = func(s *sim.Summary, seed uint64, r *sim.Result) {
		if *digests {
			fmt.Fprintf(os.Stdout, "seed %d: digest %016x\n", seed, r.Digest)
		}
		if r.Failure != "" {
			fmt.Fprintf(os.Stdout, "seed %d: %s\n", seed, r.Failure)
		}
		if time.Since(last) < progressEvery {
			return
		}
		last = time.Now()
		fmt.Fprintf(os.Stdout, "%d of %d seeds, %d failures, %.1f hours simulated, %v\n", s.Seeds, o.Count, len(s.Failures), s.Simulated.Hours(), s.Took.Round(time.Second))
	}
	s := sim.RunMany(o)
	pprof.StopCPUProfile()
	s.Print(os.Stdout)
	for _, f := range s.Failures {
		fmt.Fprintf(os.Stdout, "\nseed %d: %s\n  reproduce: MORTARMQ_SIM_SEED=%d MORTARMQ_SIM_LOGS=%d go test -v -run Lost ./tests/faults/sim\n", f.Seed, f.Failure, f.Seed, o.Run.Logs)
		if *trace {
			fmt.Fprintln(os.Stdout, f.Trace)
		}
	}
	if len(s.Failures) > 0 || (s.Seeds >= coverageFrom && len(s.Missing()) > 0) {
		os.Exit(1)
	}
}

// checkMutants returns the exit code of --mutants.
func checkMutants(o sim.ManyOptions, names []string, record string) int {
	if !mutant.Enabled {
		fmt.Fprintln(os.Stderr, "sim: this build has no mutants: build it with -tags=mutants")
		return 2
	}
	if record == "" {
		return min(len(sim.RunMutants(o, names, os.Stdout)), 1)
	}
	missed, err := sim.RecordMutants(o, names, os.Stdout, record)
	if err != nil {
		fmt.Fprintln(os.Stderr, "sim: cannot record the seeds:", err)
		return 2
	}
	return min(len(missed), 1)
}

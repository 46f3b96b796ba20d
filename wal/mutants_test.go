//go:build mutants

package wal

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/mutant"
)

// mutantInForce names the deliberate fault that the tests of this process run with.
const mutantInForce = "MORTARMQ_MUTANT"

func TestMain(m *testing.M) {
	mutant.Choose(os.Getenv(mutantInForce))
	os.Exit(m.Run())
}

// mutants break the rules of docs/internals/storage.md#run-files, and others of storage. Each names its
// test, and what the failure must say.
var mutants = []struct{ name, rule, test, by string }{
	{"run-file-name-not-flushed", "W1", "Runs_SurvivePowerCuts", `run file is missing`},
	{"run-not-flushed", "W2", "Runs_SurvivePowerCuts", `were acknowledged|were durable`},
	{"run-block-shared", "W3", "Runs_SurvivePowerCuts", `were acknowledged|were durable`},
	{"uncommitted-runs-linked", "L1", "Runs_OfAReplica", `records|sequence`},
	{"sweep-stops-at-window", "L2", "Runs_AReset", `the reset is done`},
	{"linked-name-not-flushed", "L3", "Runs_SurvivePowerCuts", `quarantined`},
	{"stale-segment-truncated", "L4", "Runs_SurviveARecovery", `too short|were durable`},
	{"run-checksum-ignored", "R1", "Runs_SurvivePowerCuts", `record_len|checksum`},
	{"missing-run-file-cut", "R2", "Runs_DamageAbove", `the start returned`},
	{"torn-run-resets-epoch", "R2", "Runs_TornInTheFirst", `follows epoch`},
	{"run-file-not-settled", "R3", "Runs_ThatAKilled", `were durable`},
	{"run-file-removed-early", "R5", "Runs_SurvivePowerCuts", `complete only from|run file is missing|records`},
	{"run-file-removed-after-one-slot", "R5", "Runs_StayWhile", `newer slot`},
	{"run-removal-not-recorded", "R6", "Runs_ThatWereRemoved", `run file is missing`},
	{"late-write-not-awaited", "late writes", "LateWrite_ChangesNothing", `were durable`},
	{"trash-shrunk-before-flush", "trash", "Trash_SurvivesAPowerCut", `came back changed`},
}

// Each is a process of its own, whose test has to fail.
func TestMutants_AreCaught(t *testing.T) {
	for _, m := range mutants {
		t.Run(m.name, func(t *testing.T) {
			c := exec.Command(os.Args[0], "-test.run", m.test, "-test.failfast")
			c.Env = append(os.Environ(), mutantInForce+"="+m.name)
			out, err := c.CombinedOutput()
			failed := regexp.MustCompile(`(?m)^ +\S+\.go:\d+: .*`).FindString(string(out))
			switch {
			case err == nil:
				t.Errorf("rule %s: not caught", m.rule)
			case failed == "" || !regexp.MustCompile(m.by).MatchString(failed):
				t.Errorf("rule %s: the test fails otherwise: %s", m.rule, out)
			default:
				t.Logf("rule %s: caught: %s", m.rule, strings.TrimSpace(failed))
			}
		})
	}
}

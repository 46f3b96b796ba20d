package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/mortarmq/mortarmq/bench"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// buildBrokers builds mortard into dir unless it was given, and the base unless that is a file.
func buildBrokers(ctx context.Context, cfg *bench.Config, dir string, stderr io.Writer) (err error) {
	if cfg.Mortard == "" {
		fmt.Fprintln(stderr, "building mortard")
		cfg.Mortard, err = harness.BuildMortard(dir, false)
		if err != nil {
			return err
		}
	}
	if cfg.Base == "" {
		return nil
	}
	if info, err := os.Stat(cfg.Base); err == nil && !info.IsDir() {
		cfg.Base, err = filepath.Abs(cfg.Base)
		return err
	}
	root, err := harness.RepoRoot()
	tree := filepath.Join(dir, "base")
	if err := errors.Join(err, os.Mkdir(tree, 0o750)); err != nil {
		return err
	}
	if err := checkOut(ctx, root, cfg.Base, tree); err != nil {
		return fmt.Errorf("--base: %s is neither a file nor a commit: %w", cfg.Base, err)
	}
	fmt.Fprintln(stderr, "building mortard of", cfg.Base)
	cfg.BaseSource = tree
	cfg.Base, err = buildMortard(ctx, tree)
	return err
}

// checkOut puts the tree of a commit into dir, without touching the repository.
func checkOut(ctx context.Context, repo, commit, dir string) error {
	archive := filepath.Join(dir, "tree.tar")
	if err := runIn(ctx, repo, "git", "archive", "--output", archive, "--end-of-options", commit); err != nil {
		return err
	}
	return runIn(ctx, dir, "tar", "-xf", archive)
}

// buildMortard builds the broker of a tree into that tree.
func buildMortard(ctx context.Context, tree string) (path string, err error) {
	path = filepath.Join(tree, "mortard")
	return path, runIn(ctx, tree, "go", "build", "-o", path, "./cmd/mortard")
}

func runIn(ctx context.Context, dir, program string, args ...string) error {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s %s: %w\n%s", program, args[0], err, bytes.TrimSpace(out))
	}
	return nil
}

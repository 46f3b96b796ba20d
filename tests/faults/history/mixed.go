package history

import (
	"context"
	"os"
	"path/filepath"
)

// MixWith runs the broker of an earlier commit on one or two nodes of each cluster. That commit must be release
// 0.9.0 or a later one. Its broker has no hook for a wrong clock, so the plan loses that fault.
func (p *Plan) MixWith(commit string) {
	if p.nodes == 1 {
		return
	}
	p.mixedWith = commit
	p.episodes = filter(p.episodes, func(e episode) bool {
		_, shifts := e.fault.(clockShift)
		return !shifts
	})
}

// runsOlderBroker reports whether a node runs the earlier commit. Node 0 never does. It draws nothing, so that it
// changes no other choice of the seed.
func (p *Plan) runsOlderBroker(id int) bool {
	return p.mixedWith != "" && (id == 1 || (id == 2 && p.Seed%4 < 2))
}

func (p *Programs) olderBroker(commit string) string { return p.path("mortard-at-" + commit) }

// buildOlderBroker builds the broker of a commit, unless it exists.
func (p *Programs) buildOlderBroker(ctx context.Context, commit string) error {
	p.compiling.Lock()
	defer p.compiling.Unlock()
	if _, err := os.Stat(p.olderBroker(commit)); err == nil {
		return nil
	}
	tree, err := os.MkdirTemp(p.dir, "source-")
	if err != nil {
		return err
	}
	if err := p.extract(ctx, commit, tree); err != nil {
		return err
	}
	_, err = output(ctx, tree, "go", "build", "-buildvcs=false", "-o", p.olderBroker(commit), "./cmd/mortard")
	return err
}

// extract writes the files of a commit to the directory tree.
func (p *Programs) extract(ctx context.Context, commit, tree string) error {
	archive := filepath.Join(p.dir, "tree.tar")
	if _, err := output(ctx, p.root, "git", "archive", "-o", archive, "--end-of-options", commit); err != nil {
		return err
	}
	_, err := output(ctx, tree, "tar", "-xf", archive)
	return err
}

// leadWithNewBroker makes node 0 of each cluster its leader. Later faults give the older nodes their turn.
func (s *deployment) leadWithNewBroker(ctx context.Context) error {
	for _, g := range s.groups {
		err := retry(ctx, "transferring leadership", func() error {
			_, err := s.mortarmq(ctx, g, "leader", "transfer", "0")
			return err
		})
		if err != nil {
			return err
		}
	}
	return s.awaitLeaders(ctx)
}

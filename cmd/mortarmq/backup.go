package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/backup"
	"github.com/mortarmq/mortarmq/protocol"
)

// backupRow describes a backup.
type backupRow struct {
	ClusterID string `json:"cluster_id"`
	Created   string `json:"created"`
	Final     bool   `json:"final"`
	Messages  uint64 `json:"messages"`
	Bytes     int64  `json:"bytes"`
	Copied    int64  `json:"copied_bytes"`
}

func backupRowOf(m *backup.Manifest, copied int64) backupRow {
	return backupRow{m.ClusterID, m.Created.UTC().Format(time.RFC3339), m.Final, m.Messages(), m.Bytes(), copied}
}

func backupCommand(inv *invocation.Invocation) *cobra.Command {
	var final bool
	cmd := &cobra.Command{
		Use:   "backup DIR",
		Short: "Back up a running broker or cluster",
		Long: `Copy a consistent state of a running broker or cluster into DIR, which must be new, empty or an earlier backup
of the same broker. It needs the admin grant on all topics.

A later run verifies DIR, copies only what is new or damaged, and drops what retention has removed. If a run is
interrupted, the previous backup stays usable, and the next run keeps the files that it has completed.
"mortarmq restore" turns a backup into a data directory.

--final is for moving to another broker. After a first pass it fences the source, which then refuses writes, even
after a restart, until "mortarmq backup unfence". A second pass copies the rest.

--timeout applies to each request. For a directory named like a subcommand, write ./verify.

Columns: cluster_id, created, final, messages, bytes, copied_bytes.`,
		Example: "  mortarmq backup /backup/mortarmq\n  mortarmq backup /backup/mortarmq --final",
		Args:    cli.Names(1),
		RunE: cli.Action(func(ctx context.Context, args []string) error {
			return takeBackup(ctx, inv, args[0], final)
		}),
	}
	cmd.Flags().BoolVar(&final, "final", false, "fence the source's writes before the last increment")
	cmd.AddCommand(backupVerify(inv), backupCheckFence(inv), backupUnfence(inv))
	return cmd
}

// backupSource gives each request the timeout, and its errors an exit code.
type backupSource struct {
	inv *invocation.Invocation
	c   *client.Client
}

func (s backupSource) Backup(ctx context.Context, request protocol.Backup) ([]byte, error) {
	ctx, cancel := s.inv.RequestContext(ctx)
	defer cancel()
	result, err := s.c.Backup(ctx, request)
	return result, s.inv.BrokerError(err)
}

func takeBackup(ctx context.Context, inv *invocation.Invocation, dir string, final bool) error {
	if err := refuseURL(dir); err != nil {
		return err
	}
	c, err := inv.Dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	var status backupStatus
	stop := inv.Progress(status.String)
	result, err := backup.Take(ctx, dir, backupSource{inv, c}, backup.Options{Final: final, Progress: status.set})
	stop()
	if fenced := (*backup.FencedError)(nil); errors.As(err, &fenced) {
		inv.Note(`the source may be fenced: run this command again, or "mortarmq backup unfence"`)
	}
	if err != nil {
		return backupError(err)
	}
	for _, problem := range result.Damaged {
		inv.Note("%v; this run has repaired it", problem)
	}
	if result.Final {
		inv.Note(`the source is fenced and refuses writes until "mortarmq backup unfence"`)
	}
	return invocation.PrintRow(inv, backupRowOf(&result.Manifest, result.Copied))
}

// urlPrefix matches how a URL begins, including the nested form s3:https://.
var urlPrefix = regexp.MustCompile(`^([a-zA-Z][a-zA-Z0-9+.-]+:)+/`)

// refuseURL keeps a URL from being taken for a relative path. A Windows drive has only one letter, and passes.
func refuseURL(dir string) error {
	if urlPrefix.MatchString(dir) {
		return exit.Usagef("%q is a URL, but only local directories are supported: name one, and copy it with a tool "+
			"such as restic (see docs/reference/deployment.md#keep-generations-in-s3)", dir)
	}
	return nil
}

// openBackup is backup.Open for a command's argument.
func openBackup(dir string) (*backup.Backup, error) {
	if err := refuseURL(dir); err != nil {
		return nil, err
	}
	b, err := backup.Open(dir)
	return b, backupError(err)
}

// backupError gives an error of package backup its exit code.
func backupError(err error) error {
	switch {
	case errors.Is(err, context.Canceled):
		return invocation.ErrInterrupted
	case errors.Is(err, backup.ErrChanged):
		return fmt.Errorf("%w; run this command again", err)
	case errors.Is(err, backup.ErrNotBackup), errors.Is(err, backup.ErrOtherSource), errors.Is(err, fs.ErrNotExist):
		return exit.With(exit.Usage, err)
	}
	return err
}

// backupStatus is the progress line of a backup.
type backupStatus struct {
	mu  sync.Mutex
	now backup.Progress
}

func (s *backupStatus) set(p backup.Progress) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.now = p
}

func (s *backupStatus) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.now.Checking {
		return cli.ProgressBar(s.now.Done, s.now.Total) + " verifying the previous backup"
	}
	return fmt.Sprintf("%s %s copied", cli.ProgressBar(s.now.Done, s.now.Total), cli.Bytes(uint64(s.now.Copied)))
}

func backupVerify(inv *invocation.Invocation) *cobra.Command {
	var manifestOnly bool
	cmd := &cobra.Command{
		Use:   "verify DIR",
		Short: "Check a backup, without a broker",
		Long: `Check the manifest, every file and every record of a backup. It names the first file that is missing or damaged,
and exits with 1. The next "mortarmq backup" into DIR repairs such files.

Columns: cluster_id, created, final, messages, bytes, copied_bytes (always 0).`,
		Example: "  mortarmq backup verify /backup/mortarmq",
		Args:    cli.Names(1),
		RunE: cli.Action(func(ctx context.Context, args []string) error {
			b, err := openBackup(args[0])
			if err != nil {
				return err
			}
			defer b.Close()
			if manifestOnly {
				return invocation.PrintRow(inv, backupRowOf(&b.Manifest, 0))
			}
			var done atomic.Int64
			total := uint64(b.Bytes())
			stop := inv.Progress(func() string {
				return cli.ProgressBar(uint64(done.Load()), total) + " of " + cli.Bytes(total)
			})
			err = b.Verify(ctx, func(n int64) { done.Add(n) })
			stop()
			if err != nil {
				return backupError(err)
			}
			return invocation.PrintRow(inv, backupRowOf(&b.Manifest, 0))
		}),
	}
	cmd.Flags().BoolVar(&manifestOnly, "manifest-only", false, "only check that DIR holds a finished backup")
	return cmd
}

func backupUnfence(inv *invocation.Invocation) *cobra.Command {
	return &cobra.Command{
		Use:   "unfence",
		Short: "Let a broker accept writes again after a final backup",
		Long: `Lift the fence that "mortarmq backup --final" has set. Running it again is harmless.

That calls a move off: "mortarmq restore switch" and "mortarmq backup check-fence" then refuse the backup. If brokers
that were restored from it already run, stop them first, or clients split their messages between the two.`,
		Example: "  mortarmq backup unfence",
		Args:    cli.Names(0),
		RunE: cli.Action(func(ctx context.Context, _ []string) error {
			return inv.Request(ctx, func(ctx context.Context, c *client.Client) error {
				if _, err := c.Backup(ctx, protocol.Backup{Action: protocol.BackupUnfence}); err != nil {
					return inv.BrokerError(err)
				}
				inv.Hint("the broker accepts writes")
				return nil
			})
		}),
	}
}

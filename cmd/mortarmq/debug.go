package main

import (
	"archive/zip"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"regexp"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/admin"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/version"
)

const maxBundleDuration = 5 * time.Minute

func debugCommand(inv *invocation.Invocation) *cobra.Command {
	duration := 10 * time.Second
	bundle := &cobra.Command{
		Use:   "bundle [FILE]",
		Short: "Save the health, metrics, profiles and settings of every node in a zip file",
		Long: `Collect from every node in --admin its health, its settings, two metric samples, profiles, the report of
'mortarmq latency', and the stall trace if it has one. Run it while the problem occurs. With users, the
token needs the admin grant.

The bundle has no messages, tokens, keys or logs. It does have addresses and the names of topics and groups.
FILE must not exist; the default is mortarmq-debug-TIME.zip.

If a node is unreachable or refuses a request, the rest is saved and the exit code is 3 or 4. The bundle's
manifest.json lists what is missing and why.

Columns: node (its admin address), status (ok, partial or unreachable), files.`,
		Example: "  mortarmq debug bundle\n  mortarmq debug bundle slow.zip --admin mq0,mq1,mq2 --duration 30s",
		Args:    cobra.MaximumNArgs(1),
		RunE: cli.Action(func(ctx context.Context, args []string) error {
			if duration%time.Second != 0 || duration > maxBundleDuration {
				return exit.Usagef("--duration is %v: use whole seconds, from 1s to 5m", duration)
			}
			path := time.Now().UTC().Format("mortarmq-debug-20060102T150405Z.zip")
			if len(args) > 0 {
				path = args[0]
			}
			return saveBundle(ctx, inv, path, duration)
		}),
	}
	bundle.Flags().Var(cli.Duration{Value: &duration, Positive: true}, "duration",
		"how long to profile between the metric samples, from 1s to 5m")
	return cli.Group("debug", "Collect diagnostics", bundle)
}

// bundleManifest is manifest.json.
type bundleManifest struct {
	Started time.Time   `json:"started"`
	Version string      `json:"mortarmq_version"`
	Seconds int         `json:"duration_s"`
	Nodes   []bundleRow `json:"nodes"`
}

// bundleRow describes one node's part of a bundle.
type bundleRow struct {
	Node    string            `json:"node"`
	Status  string            `json:"status"`
	Files   int               `json:"files"`
	Missing map[string]string `json:"missing,omitempty" column:"-"`
}

func bundleRowOf(n *admin.NodeFiles) bundleRow {
	row := bundleRow{n.Host, "ok", len(n.Files), map[string]string{}}
	if len(n.Files) == 0 {
		row.Status = "unreachable"
	} else if n.Err() != nil {
		row.Status = "partial"
	}
	for file, err := range n.Errors {
		row.Missing[file] = err.Error()
	}
	return row
}

func saveBundle(ctx context.Context, inv *invocation.Invocation, path string, duration time.Duration) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return exit.Usagef("%w: name a new file in a writable directory", err)
	}
	inv.Note("profiling for %v", duration)
	manifest := bundleManifest{Started: time.Now().UTC(), Version: version.Name(), Seconds: int(duration.Seconds())}
	nodes, err := admin.New(inv).Diagnostics(ctx, manifest.Seconds)
	var missing error
	clusterSize, files := 0, 0
	for _, n := range nodes {
		manifest.Nodes = append(manifest.Nodes, bundleRowOf(n))
		missing, clusterSize, files = cmp.Or(missing, n.Err()), max(clusterSize, n.ClusterSize()), files+len(n.Files)
	}
	code := cmp.Or(exit.Code(missing), exit.Unreachable)
	switch {
	case err != nil:
	case files == 0:
		err = exit.With(code, fmt.Errorf("no node responded: %w", missing))
	default:
		err = writeBundle(file, &manifest, nodes)
	}
	if err = cmp.Or(err, file.Close()); err != nil {
		return errors.Join(err, os.Remove(path))
	}
	inv.Note("saved %s", path)
	if clusterSize > len(nodes) {
		inv.Note("the cluster has %d nodes: list them all in --admin", clusterSize)
	}
	if err := invocation.PrintRows(inv, manifest.Nodes); err != nil || missing == nil {
		return err
	}
	return exit.With(code, fmt.Errorf("the bundle is incomplete: %w", missing))
}

// writeBundle writes a zip file with the manifest, and a directory for each node.
func writeBundle(w io.Writer, manifest *bundleManifest, nodes []*admin.NodeFiles) error {
	text, err := json.MarshalIndent(manifest, "", "  ")
	if err != nil {
		return err
	}
	files := map[string][]byte{"manifest.json": append(text, '\n')}
	unportable := regexp.MustCompile(`[^\w.-]`)
	for _, n := range nodes {
		for name, data := range n.Files {
			files[unportable.ReplaceAllString(n.Host, "_")+"/"+name] = data
		}
	}
	archive := zip.NewWriter(w)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		entry, err := archive.CreateHeader(&zip.FileHeader{Name: name, Method: zip.Deflate, Modified: manifest.Started})
		if err != nil {
			return err
		}
		if _, err := entry.Write(files[name]); err != nil {
			return err
		}
	}
	return archive.Close()
}

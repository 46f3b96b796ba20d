package bench

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/google/pprof/profile"

	"github.com/mortarmq/mortarmq/bench/internal/load"
)

const (
	fanOutGroups = 8
	// manyShards is the number of shards and of event loops in the shards workload.
	manyShards = 4
	// textBytes is twice what is in flight at 1 KiB, so that no batch holds the same text twice.
	textBytes = 2 * batchWindow * kib
	// serialKey names, in Sample.Values, the CPU share of the goroutines that exist once per broker.
	serialKey = "serial_cpu_percent"
)

// batchSizes are the value sizes of the batch workloads.
var batchSizes = []int{100, kib}

// batchCases adds the cases of a workload that uses the Go client.
func (l *caseList) batchCases(w string) {
	all := l.cfg.targets(1)
	ours := slices.DeleteFunc(slices.Clone(all), func(t *target) bool { return isPeer(t.name) })
	switch w {
	case "batch":
		l.machine("batch-disk", batchSizes[0], batchDisk(1))
		for _, size := range batchSizes {
			l.each(all, w, "", size, publishBatches)
		}
	case "text":
		l.each(ours[:1], w, "uncompressed", kib, publishText(""))
		l.each(ours[:1], w, "zstd", kib, publishText("zstd"))
	case "batch-end-to-end":
		for _, size := range batchSizes {
			l.each(ours, w, "", size, deliverBatches(1))
		}
	case "fan-out":
		l.each(ours, w, "", kib, deliverBatches(fanOutGroups))
	case "shards":
		l.each([]*target{ours[0].with(map[string]any{"shards": manyShards, "event_loops": manyShards})}, w, "", kib, serialShare)
	case "backlog":
		l.restarting(ours, w, "group", readBacklog((*backlog).drain))
		l.restarting(ours, w, "Go client", readBacklog((*backlog).consume))
		l.restarting(ours[:1], w, "sendfile", readBacklog((*backlog).fetch))
		l.restarting([]*target{ours[0].with(map[string]any{"sendfile": false})}, w, "buffered", readBacklog((*backlog).fetch))
	case "quiet-topic":
		l.restarting(ours, w, "", quietTopic)
	case "batch-cluster":
		l.machine("batch-disk-3", kib, batchDisk(3))
		l.each(l.cfg.targets(3), w, "", kib, publishBatches)
	}
}

// publishBatches publishes random bytes with batchWindow in flight: to mortard through the Go client, to a peer in its own batches.
func publishBatches(ctx context.Context, r *runner, s *Sample, srv server) error {
	if _, ok := srv.(*mortardServer); ok {
		return publishWith(goLibrary, pipelined)(ctx, r, s, srv)
	}
	return publish(shape{1, batchWindow, 1})(ctx, r, s, srv)
}

func publishText(codec string) loadFunc {
	return func(ctx context.Context, r *runner, s *Sample, srv server) error {
		text, err := sourceText()
		if err != nil {
			return err
		}
		return publishWith(goLibrary, func(j *load.Job) { j.Values, j.Compression = text, codec })(ctx, r, s, srv)
	}
}

// sourceText returns textBytes of real text that every machine that builds the benchmark has: Go source from the standard library.
func sourceText() (text []byte, err error) {
	src := os.DirFS(filepath.Join(output("go", "env", "GOROOT"), "src"))
	for _, dir := range []string{"net", "go", "encoding", "os"} {
		err = errors.Join(err, fs.WalkDir(src, dir, func(path string, e fs.DirEntry, err error) error {
			if err != nil || e.IsDir() || filepath.Ext(path) != ".go" || len(text) >= textBytes {
				return err
			}
			data, err := fs.ReadFile(src, path)
			text = append(text, data...)
			return err
		}))
	}
	if err != nil {
		return nil, fmt.Errorf("%w: the text is read from the Go installation: %w", errSkipped, err)
	}
	if len(text) < textBytes {
		return nil, fmt.Errorf("%w: the Go installation has %d bytes of text, and %d are needed", errSkipped, len(text), textBytes)
	}
	return text[:textBytes], nil
}

// deliverBatches publishes at full speed to several groups that acknowledge every message, and counts deliveries. The producer stays
// within a credit window of the groups' mean position, so that this measures live delivery and not a backlog.
func deliverBatches(groups int) loadFunc {
	return func(ctx context.Context, r *runner, s *Sample, srv server) error {
		t, err := openGoTopic(ctx, srv.(*mortardServer).addr, topicName, fewPartitions)
		if err != nil {
			return err
		}
		defer t.close()
		return deliverOn(ctx, r, s, srv, t, groups)
	}
}

// deliverOn is deliverBatches on an open topic.
func deliverOn(ctx context.Context, r *runner, s *Sample, srv server, t *goTopic, groups int) error {
	job := t.job(s)
	job.Kind, job.Group, job.Groups = load.Stream, groupName, groups
	job.Count, job.Duration = largeCreditCount, r.cfg.loadTime()
	var received atomic.Uint64
	return r.measure(srv, s, received.Load, func() error {
		_, err := t.library(false).Run(ctx, job, &received)
		return err
	})
}

// serialShare takes a CPU profile during deliverBatches.
func serialShare(ctx context.Context, r *runner, s *Sample, srv server) error {
	if r.cfg.Profile { // a process has one CPU profiler
		return deliverBatches(1)(ctx, r, s, srv)
	}
	var data bytes.Buffer
	team, ctx := newTeam(ctx)
	team.start(func() error { return deliverBatches(1)(ctx, r, s, srv) })
	team.start(func() error {
		return srv.daemons()[0].Fetch(fmt.Sprintf("/debug/pprof/profile?seconds=%d", (r.cfg.Duration+time.Second-1)/time.Second), &data)
	})
	if err := team.wait(); err != nil {
		return err
	}
	p, err := profile.Parse(&data)
	if err != nil {
		return fmt.Errorf("CPU profile: %w", err)
	}
	if len(p.Sample) > 0 {
		s.Values = map[string]float64{serialKey: serialPercent(p)}
	}
	return nil
}

// serialPercent returns the share of a CPU profile that was spent in the coordinator's loop. It goes by the stack and not by goroutine,
// because the loop is just as serial when another goroutine runs it inline.
func serialPercent(p *profile.Profile) float64 {
	inLoop := func(loc *profile.Location) bool {
		return slices.ContainsFunc(loc.Line, func(l profile.Line) bool {
			_, method, _ := strings.Cut(l.Function.Name, "/coord.(*Coordinator).")
			return method == "Run" || method == "runTurn"
		})
	}
	var serial, total int64
	for _, s := range p.Sample {
		total += s.Value[0]
		if slices.ContainsFunc(s.Location, inLoop) {
			serial += s.Value[0]
		}
	}
	return 100 * float64(serial) / float64(total)
}

package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/protocol"
)

// maxCuts bounds how often a pass starts over with a new cut. What it has copied is kept, so each attempt is shorter.
const maxCuts = 20

// ErrOtherSource reports that the directory holds a backup that the broker's data does not continue.
var ErrOtherSource = errors.New("the directory holds a backup of other data")

// Options are the settings of Take.
type Options struct {
	// Final fences the source's writes after a first pass, and then copies the rest.
	Final bool
	// Progress, if set, is called often and must be fast.
	Progress func(Progress)
}

// Progress says how far a run is in its current phase.
type Progress struct {
	// Checking is true while the files of earlier runs are verified. Done and Total count bytes then, and otherwise messages.
	Checking    bool
	Done, Total uint64
	// Copied is the number of bytes received so far.
	Copied int64
}

// Result describes a completed run.
type Result struct {
	Manifest
	// Copied is the number of bytes received.
	Copied int64
	// Damaged lists what was wrong with files of the previous backup. Those that are still needed were copied again.
	Damaged []error
}

// run is one call of Take.
type run struct {
	dir      *directory
	source   Source
	report   func(Progress)
	progress Progress
	// have are the intact files so far, by partition directory. blobs are the intact snapshots.
	have  map[string]*holding
	blobs map[Blob]bool
	// cluster is the source's cluster id, once it is known.
	cluster string
	// resumed: have includes files of an interrupted run. swept: what else that run has left is removed.
	resumed, swept bool
}

// Take makes dir a backup of source, or brings the backup in dir up to date. If it fails, the previous backup remains intact, and the
// next call keeps the record files that this one has completed.
func Take(ctx context.Context, dir string, source Source, o Options) (*Result, error) {
	d, err := openDirectory(dir)
	if err != nil {
		return nil, err
	}
	defer d.close()
	r := &run{dir: d, source: source, report: o.Progress}
	if r.report == nil {
		r.report = func(Progress) {}
	}
	damaged, err := r.firstPass(ctx, d.remembered())
	if r.resumed && errors.Is(err, ErrOtherSource) { // only a completed backup ties the directory to a source
		damaged, err = r.firstPass(ctx, nil)
	}
	if err == nil && o.Final {
		err = r.finalPass(ctx)
	}
	if err != nil {
		return nil, err
	}
	return &Result{Manifest: d.Manifest, Copied: r.progress.Copied, Damaged: damaged}, nil
}

// firstPass verifies the previous backup and the given files of an interrupted run, and then makes a pass.
func (r *run) firstPass(ctx context.Context, left []resumeEntry) (damaged []error, err error) {
	*r = run{
		dir: r.dir, source: r.source, report: r.report, have: map[string]*holding{}, blobs: map[Blob]bool{}, cluster: r.dir.ClusterID,
		progress: Progress{Checking: true, Total: uint64(r.dir.Bytes()), Copied: r.progress.Copied},
	}
	for i := range left {
		r.progress.Total += uint64(left[i].Files[0].Size)
	}
	if damaged, err = r.checkPrevious(ctx); err != nil {
		return nil, err
	}
	for i := range left {
		if err := r.resume(ctx, &left[i]); err != nil {
			return nil, err
		}
	}
	return damaged, r.pass(ctx)
}

// resume takes over a file of an interrupted run, if it is intact. As in that run, it replaces the files from its first sequence on.
func (r *run) resume(ctx context.Context, e *resumeEntry) error {
	f := e.Files[0]
	defer r.advance(uint64(f.Size), 0)
	if r.otherCluster(e.ClusterID) || r.dir.scan(ctx, &e.Partition, f, func(record) error { return nil }) != nil {
		return ctx.Err()
	}
	r.dir.markUnsynced(e.path(f)) // that run has flushed the file, but not its name
	h := r.holdingOf(&e.Partition)
	h.files = append(slices.DeleteFunc(h.files, func(old File) bool { return old.First >= f.First }), f)
	h.next = max(h.next, f.Next)
	r.cluster, r.resumed = e.ClusterID, true
	return nil
}

func (r *run) holdingOf(p *Partition) *holding {
	h := r.have[p.dir()]
	if h == nil {
		h = &holding{name: p.Name}
		r.have[p.dir()] = h
	}
	return h
}

// otherCluster reports whether id is known not to be the source's. A standalone broker has no id at feature level 1.
func (r *run) otherCluster(id string) bool {
	return strings.Trim(r.cluster, "0") != "" && id != r.cluster
}

// checkPrevious finds the intact files of the previous backup.
func (r *run) checkPrevious(ctx context.Context) (damaged []error, err error) {
	d := r.dir
	if d.Format == 0 {
		return nil, nil
	}
	for _, b := range d.Snapshots() {
		if _, err := d.ReadBlob(b); err != nil {
			damaged = append(damaged, err)
		} else {
			r.blobs[b] = true
		}
		r.advance(uint64(b.Size), 0)
	}
	for i := range d.Partitions {
		p := &d.Partitions[i]
		h := &holding{name: p.Name, next: p.Next}
		r.have[p.dir()] = h
		for _, f := range p.Files {
			switch err := d.scan(ctx, p, f, func(record) error { return nil }); {
			case errors.Is(err, ErrDamaged):
				damaged = append(damaged, err)
			case err != nil:
				return nil, err
			default:
				h.files = append(h.files, f)
			}
			r.advance(uint64(f.Size), 0)
		}
	}
	return damaged, nil
}

func (r *run) advance(done uint64, copied int) {
	r.progress.Done += done
	r.progress.Copied += int64(copied)
	r.report(r.progress)
}

func (r *run) finalPass(ctx context.Context) error {
	_, err := r.source.Backup(ctx, protocol.Backup{Action: protocol.BackupFence})
	if errors.Is(err, protocol.CodeFeatureNotEnabled) {
		return fmt.Errorf("the backup is complete but not final: %w", err)
	}
	if err == nil {
		err = r.pass(ctx)
	}
	switch {
	case err != nil:
		return &FencedError{err}
	case !r.dir.Final:
		return errors.New("the backup is complete but not final: the fence was lifted meanwhile")
	}
	return nil
}

// FencedError is the failure of a final backup after it has asked the source to fence its writes.
type FencedError struct{ Err error }

func (e *FencedError) Error() string { return e.Err.Error() }
func (e *FencedError) Unwrap() error { return e.Err }

// pass copies a cut and commits it.
func (r *run) pass(ctx context.Context) (err error) {
	for range maxCuts {
		var m *Manifest
		if m, err = r.copyCut(ctx); err == nil {
			clear(r.blobs) // the commit removes all other snapshots
			for _, b := range m.Snapshots() {
				r.blobs[b] = true
			}
			return r.dir.commit(m)
		}
		if !errors.Is(err, protocol.CodeBackupCutGone) && !errors.Is(err, protocol.CodeBackupDataGone) {
			return err
		}
	}
	return fmt.Errorf("giving up after %d attempts: %w", maxCuts, err)
}

func (r *run) copyCut(ctx context.Context) (*Manifest, error) {
	c, err := beginCut(ctx, r.source)
	if err != nil {
		return nil, err
	}
	defer c.release(ctx)
	if err := r.plan(c); err != nil {
		return nil, err
	}
	if err := r.sweepLeftovers(c); err != nil {
		return nil, err
	}
	for i, b := range c.Snapshots() {
		if err := r.copySnapshot(ctx, c, i+1, b); err != nil {
			return nil, err
		}
	}
	return &c.Manifest, r.copyPartitions(ctx, c)
}

// plan checks that a cut continues the backup, and works out which files can be kept.
func (r *run) plan(c *cut) error {
	switch {
	case r.otherCluster(c.ClusterID):
		return r.otherSource("it is from cluster %s, and the broker belongs to %s", r.cluster, c.ClusterID)
	case c.MutationID < r.dir.MutationID:
		return r.otherSource("its metadata is newer than the broker's")
	}
	if p := lostPartition(&r.dir.Manifest, &c.Manifest); p != nil {
		return r.otherSource("it has messages that the broker lacks in %v", p)
	}
	r.cluster, r.progress = c.ClusterID, Progress{Copied: r.progress.Copied}
	for i := range c.Partitions {
		p := &c.Partitions[i]
		h := r.holdingOf(p)
		if h.name != p.Name || h.next > p.Next {
			return r.otherSource("it has messages that the broker lacks in %v", p)
		}
		h.keepFrom(p.First)
		h.next = p.Next
		r.progress.Total += p.Next - max(p.First, h.end())
	}
	return nil
}

// sweepLeftovers frees the space of the files that an interrupted run has left and the first cut cannot use.
func (r *run) sweepLeftovers(c *cut) error {
	if r.swept {
		return nil
	}
	r.swept = true
	held := map[string]bool{}
	for i := range c.Partitions {
		p := &c.Partitions[i]
		for _, f := range r.holdingOf(p).files {
			held[p.path(f)] = true
		}
	}
	if !r.resumed {
		r.dir.forget()
	}
	return r.dir.sweep(held)
}

// lostPartition returns a partition of the previous backup that a cut lacks although its topic was not deleted, or nil.
func lostPartition(previous, cut *Manifest) *Partition {
	listed := make(map[string]bool, len(cut.Partitions))
	for i := range cut.Partitions {
		listed[cut.Partitions[i].dir()] = true
	}
	topics := make(map[uint16]Topic, len(cut.Topics))
	for _, t := range cut.Topics {
		topics[t.ID] = t
	}
	for i := range previous.Partitions {
		p := &previous.Partitions[i]
		t, exists := topics[p.Topic]
		deleted := (!exists && p.Topic <= cut.LastTopic) || t.Incarnation > p.Incarnation
		if !deleted && !listed[p.dir()] {
			return p
		}
	}
	return nil
}

func (r *run) otherSource(format string, args ...any) error {
	return fmt.Errorf("%q: %w: %s; use a new directory", r.dir.root.Name(), ErrOtherSource, fmt.Sprintf(format, args...))
}

func (r *run) copySnapshot(ctx context.Context, c *cut, item int, b Blob) error {
	if r.blobs[b] {
		return nil
	}
	f, err := r.dir.create(stateDir)
	if err != nil {
		return err
	}
	err = c.readState(ctx, item, b.Size, func(piece []byte) error {
		r.advance(0, len(piece))
		return f.write(piece)
	})
	if err == nil && f.blob() != b {
		err = invalidResponse(fmt.Errorf("snapshot %d: %w", item, errChecksum))
	}
	if err != nil {
		f.discard()
		return err
	}
	r.blobs[b] = true
	return f.publish(b.path())
}

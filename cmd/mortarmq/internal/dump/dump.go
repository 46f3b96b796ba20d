//go:build linux

package dump

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/volume"
	"github.com/mortarmq/mortarmq/wal"
	"github.com/mortarmq/mortarmq/wal/inspect"
)

func run(ctx context.Context, inv *invocation.Invocation, o *options, paths []string) error {
	for _, path := range paths {
		if err := awaitLateWrites(ctx, path, inv.Stderr); err != nil {
			return err
		}
	}
	d := &dumper{o: o, json: inv.JSON, terminal: inv.Terminal, out: bufio.NewWriterSize(inv.Stdout, 64<<10)}
	err := d.paths(ctx, paths)
	if flushErr := d.out.Flush(); err == nil && flushErr != nil {
		err = invocation.OutputError(flushErr)
	}
	switch {
	case err != nil:
	case d.mismatched:
		err = fmt.Errorf("%w; see docs/reference/recovery.md#the-broker-refuses-the-directories", volume.ErrMismatch)
	case d.damaged > 0:
		err = fmt.Errorf("%d of %d files are damaged", d.damaged, d.files)
	case d.incomplete:
		err = errors.New("the directory is damaged: files are missing; see docs/operating/repair.md")
	case d.misplaced:
		err = errors.New("the directory is damaged: its data is on the wrong shards; restore it from a backup")
	}
	return err
}

// dumper prints files.
type dumper struct {
	o        *options
	json     bool
	terminal bool
	out      *bufio.Writer

	inflated []byte // scratch for compressed batches

	files, damaged int
	incomplete     bool // something is missing
	mismatched     bool // shard directories do not belong together
	misplaced      bool // a shard has another one's state
	// brokerFiles counts the files that a broker wrote. unrelated means that the current file is not one of them.
	brokerFiles int
	unrelated   bool
	// path is the current file. corrupt means that it has damage, and walked that it was found in a directory.
	path    string
	corrupt bool
	walked  bool
	// journals are those of the current directory tree. current is the one that the current file belongs to.
	journals map[string]*journalSummary
	current  *journalSummary
}

func (d *dumper) paths(ctx context.Context, paths []string) error {
	for _, path := range paths {
		info, err := os.Stat(path)
		if err != nil {
			return exit.Usagef("%w", err)
		}
		if !info.IsDir() && !info.Mode().IsRegular() { // opening a pipe would block
			return exit.Usagef("%s is not a regular file", path)
		}
		if info.IsDir() {
			err = d.tree(ctx, path)
		} else {
			err = d.file(ctx, path, false, func(inspect.Finding) {})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// tree prints the files below a directory, and then what is missing there.
func (d *dumper) tree(ctx context.Context, dir string) error {
	brokerFiles := d.brokerFiles
	d.journals = nil
	files, err := newInventory(dir)
	if err != nil {
		return err
	}
	err = filepath.WalkDir(dir+"/.", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case entry != nil && entry.IsDir() && entry.Name() == "lost+found":
			return fs.SkipDir // it exists at a mount point, and only root may read it
		case entry != nil && entry.IsDir() && strings.HasPrefix(entry.Name(), ".trash-"):
			return fs.SkipDir // its files are being truncated
		case errors.Is(err, fs.ErrNotExist): // a running broker has removed it meanwhile
		case err != nil:
			return err
		case entry.IsDir():
			files.enter(path)
		case entry.Type().IsRegular():
			return d.file(ctx, path, true, files.observer(path))
		}
		return nil
	})
	if err == nil {
		err = d.checkJournals()
	}
	if err == nil {
		err = d.printMissing(ctx, files)
	}
	if err == nil {
		err = d.checkShardDirectories(dir)
	}
	if err == nil {
		err = d.checkPlacement(dir)
	}
	if err == nil && d.brokerFiles == brokerFiles {
		err = fmt.Errorf("no broker files found in %s: check that it is the data directory and is mounted", dir)
	}
	return err
}

// checkShardDirectories reports those that a broker would refuse, except empty ones, which lack their journal.
func (d *dumper) checkShardDirectories(dir string) error {
	if journalCount(dir) == 0 && !has(dir, "shard-*") {
		return nil // not a whole data directory
	}
	set, err := volume.Read(volume.OS{}, dir, 0)
	if err != nil {
		return err
	}
	if err := set.Check(volume.Policy{Resyncs: true}); err != nil {
		d.path, d.mismatched = dir, true
		return d.line(0, "damage", fieldList{}.with("reason", err.Error()))
	}
	return nil
}

func (d *dumper) printMissing(ctx context.Context, files *inventory) error {
	list := files.missing(ctx)
	if ctx.Err() != nil {
		return invocation.ErrInterrupted
	}
	for _, m := range list {
		d.path, d.incomplete = m.path, true
		if err := d.line(0, "damage", m.fields()); err != nil {
			return err
		}
	}
	return nil
}

// file prints one file and passes its findings to see. Inside a directory, it need not be a broker's file.
func (d *dumper) file(ctx context.Context, path string, inside bool, see func(inspect.Finding)) error {
	d.path, d.corrupt, d.walked, d.unrelated = path, false, inside, false
	d.files++
	var stop error // an error that ends the whole dump
	err := inspect.File(path, func(f inspect.Finding) error {
		see(f)
		if stop = d.finding(f); ctx.Err() != nil {
			stop = invocation.ErrInterrupted
		}
		return stop
	})
	switch {
	case err == nil || stop != nil:
	case inside && errors.Is(err, fs.ErrNotExist): // a running broker has removed it meanwhile
		d.files--
		return nil
	default: // such as a bad sector; the other files are still printed
		see(&inspect.Damage{Err: err})
		stop = d.damage(&inspect.Damage{Err: err})
	}
	if d.corrupt {
		d.damaged++
	}
	if !d.unrelated {
		d.brokerFiles++
	}
	return stop
}

// finding prints one result of inspect.File.
func (d *dumper) finding(f inspect.Finding) error {
	d.note(f)
	switch f := f.(type) {
	case *inspect.LogFound:
		return d.print(0, logType(f.Stream.Kind), stream(f.Stream).with("journal", f.Journal, "base_sequence", f.Base,
			"created", unixMs(f.CreatedMs)))
	case *inspect.RecordFound:
		return d.record(f)
	case *inspect.PaddingFound:
		return d.print(f.Offset, "padding", fieldList{}.with("length", f.Length))
	case *inspect.IndexFound:
		return d.index(f)
	case *inspect.KeyRunFound:
		return d.print(f.Offset, "key_run", stream(f.Stream).with("first_sequence", f.First, "last_sequence", f.Last,
			"time", unixMs(f.FirstMs), "entries", f.Entries, "buckets", f.Buckets, "length", f.Length))
	case *inspect.CheckpointFound:
		return d.print(0, "checkpoint", fieldList{}.with("next_sequence", f.Next, "durable_offset", f.Offset))
	case *inspect.TableFound:
		return d.table(f)
	case *inspect.MarkFound:
		return d.print(f.Offset, "mark", fieldList{}.with("slot", f.Slot, "journal", f.Journal,
			"generation", f.Generation, "epoch", f.Epoch, "round", f.Round, "sum", hex64(f.Sum)))
	case *inspect.ReplicaFound:
		return d.replica(f)
	case *inspect.CatchupFound:
		return d.catchup(f)
	case *inspect.SnapshotFound:
		return d.snapshot(f)
	case *inspect.JournalFound:
		return d.print(0, "journal", fieldList{}.with("journal", f.Journal, "number", f.Number, "bytes", f.FileBytes))
	case *inspect.RoundFound:
		return d.round(f)
	case *inspect.UnusedFound:
		what := "leftover" // rounds from before the file was reused
		if f.Zero {
			what = "zeros"
		}
		return d.print(f.Offset, what, fieldList{}.with("length", f.Length))
	case *inspect.Damage:
		return d.damage(f)
	}
	return nil
}

// isOneOf reports whether path names one of the open files. Output that is redirected into the data directory is still
// empty when dump reads it, and would look truncated.
func isOneOf(path string, files ...*os.File) bool {
	info, err := os.Stat(path)
	if err != nil {
		return false
	}
	for _, f := range files {
		if open, err := f.Stat(); err == nil && os.SameFile(info, open) {
			return true
		}
	}
	return false
}

func (d *dumper) damage(f *inspect.Damage) error {
	// A stamp is empty if the disk was full. So is the lock file, which is never flushed, also after a power cut.
	name := filepath.Base(d.path)
	foreign := errors.Is(f.Err, inspect.ErrUnknownFormat) || name == lockName || isOneOf(d.path, os.Stdout, os.Stderr)
	if (d.walked && foreign) || volume.IsStamp(name) {
		d.unrelated = true
		return d.print(0, "other", fieldList{}.with("bytes", f.Length))
	}
	if d.unfinished() {
		return d.print(f.Offset, "unfinished", fieldList{}.with("bytes", f.Length))
	}
	d.corrupt = true
	fields := fieldList{}
	reason := f.Err
	if corrupt := (*wal.CorruptionError)(nil); errors.As(f.Err, &corrupt) {
		if corrupt.Stream.Kind != 0 {
			fields = stream(corrupt.Stream)
		}
		if corrupt.Sequence != 0 {
			fields = fields.with("sequence", corrupt.Sequence)
		}
		if corrupt.Round != 0 {
			fields = fields.with("round", corrupt.Round)
		}
		reason = corrupt.Cause
	}
	if f.Length > 0 {
		fields = fields.with("skipped_bytes", f.Length)
	}
	return d.line(f.Offset, "damage", fields.with("reason", reason.Error()))
}

// unfinished reports whether the file has not been renamed into place. A full disk or a crash can leave such a file
// incomplete. The broker never reads it, so that is not damage.
func (d *dumper) unfinished() bool { return filepath.Ext(d.path) == ".tmp" }

// bad reports a record or snapshot whose checksum is valid but whose content cannot be decoded.
func (d *dumper) bad(offset int64, err error) error {
	if d.unfinished() {
		return d.print(offset, "unfinished", fieldList{})
	}
	d.corrupt = true
	return d.line(offset, "damage", fieldList{}.with("reason", err.Error()))
}

func (d *dumper) index(f *inspect.IndexFound) error {
	known := 0
	for _, s := range f.Sums {
		if s != 0 {
			known++
		}
	}
	fields := stream(f.Stream).with("base_sequence", f.Base, "covered", f.Covered, "entries", len(f.Entries),
		"sums", known, "blocks", len(f.Sums))
	if err := d.print(0, "index", fields); err != nil {
		return err
	}
	for _, e := range f.Entries {
		err := d.print(int64(e.Offset), "entry", fieldList{}.with("sequence", e.Sequence, "time", unixMs(e.TimestampMs),
			"length", e.Length))
		if err != nil {
			return err
		}
	}
	return nil
}

func (d *dumper) table(f *inspect.TableFound) error {
	fields := fieldList{}.with("slot", f.Slot, "current", f.Current, "journal", f.Journal, "generation", f.Generation,
		"epoch", f.Epoch, "round", f.Round, "commit", f.Commit)
	if f.Log.Index > 0 {
		fields = fields.with("log_index", f.Log.Index, "log_epoch", f.Log.Epoch)
	}
	err := d.print(f.Offset, "table", fields.with("rows", len(f.Rows)))
	if err != nil || !f.Current {
		return err
	}
	for _, r := range f.Rows {
		err := d.print(f.Offset, "row", stream(r.Stream).with("next_sequence", r.Next, "base_sequence", r.Base,
			"durable_offset", r.Offset))
		if err != nil {
			return err
		}
	}
	for _, b := range f.Begins {
		if err := d.print(f.Offset, "begin", stream(b.Stream).with("first_sequence", b.First)); err != nil {
			return err
		}
	}
	return nil
}

func (d *dumper) round(f *inspect.RoundFound) error {
	what := "round"
	switch {
	case f.Stale:
		what = "old_round"
	case f.Start:
		what = "start_round"
	}
	fields := fieldList{}.with("round", f.Number, "epoch", f.Epoch, "length", f.Length, "flushed", f.Flushed,
		"committed", f.Committed, "entries", len(f.Entries), "records", f.Records)
	if p := f.Position; p != nil {
		fields = fields.with("log_index", p.Point.Index, "log_epoch", p.Point.Epoch, "log_prev_epoch", p.Prev,
			"log_commit", p.Commit)
		if p.Flags&wal.OpeningRound != 0 {
			fields = fields.with("opening", true)
		}
		if p.Flags&wal.CatchupRound != 0 {
			fields = fields.with("catchup", true)
		}
	}
	if err := d.print(f.Offset, what, fields); err != nil || f.Stale {
		return err
	}
	for _, r := range f.Runs {
		fields := stream(r.Stream).with("first", r.First, "last", r.Last,
			"run_file", r.File, "run_offset", r.Offset, "length", r.Length)
		if err := d.print(f.Offset, "run", fields); err != nil {
			return err
		}
	}
	return nil
}

// recordFields describes a record's header.
func recordFields(id wal.StreamID, r *wal.Record) fieldList {
	fields := stream(id).with("sequence", r.Sequence, "epoch", r.LeaderEpoch, "time", unixMs(r.TimestampMs))
	if r.ProducerID != 0 || r.ProducerSeq != 0 {
		fields = fields.with("producer_id", r.ProducerID, "producer_seq", r.ProducerSeq)
	}
	if r.Flags&wal.FlagRedriven != 0 {
		fields = fields.with("redriven", true)
	}
	if r.Flags&wal.FlagControl != 0 {
		fields = fields.with("control", true)
	}
	if r.IsGap() {
		fields = fields.with("gap", r.Count())
	}
	if r.DelayMs > 0 {
		fields = fields.with("delayed_until", unixMs(r.TimestampMs+uint64(r.DelayMs)))
	}
	if r.Flags&wal.FlagTombstone != 0 {
		fields = fields.with("tombstone", true)
	}
	if r.ReplFlags != 0 {
		fields = fields.with("replication_flags", r.ReplFlags)
	}
	return fields
}

func (d *dumper) record(f *inspect.RecordFound) error {
	if d.o.check && f.Stream.Kind == wal.Messages && f.Record.Flags&wal.FlagBatch == 0 {
		return nil // the checksum is valid, and the value is opaque
	}
	r := f.Record
	fields := recordFields(f.Stream, r)
	switch f.Stream.Kind {
	case wal.Ledger:
		return d.ledgerRecord(f, fields)
	case wal.Metadata:
		return d.metadataRecord(f, fields)
	case wal.Messages, wal.Replica:
	}
	if r.Flags&wal.FlagBatch != 0 {
		return d.batch(f, fields)
	}
	if len(r.Key) > 0 {
		fields = fields.with("key", d.clip(r.Key))
	}
	return d.print(f.Offset, "record", fields.with("value_bytes", len(r.Value), "value", d.clip(r.Value)))
}

func (d *dumper) replica(f *inspect.ReplicaFound) error {
	s := &f.State
	return d.print(f.Offset, "node_state", fieldList{}.with("slot", f.Slot, "generation", f.Generation, "node", s.Node,
		"cluster", fmt.Sprintf("%x", s.Cluster), "logs", s.Logs, "promised_epoch", s.Promised, "candidate", s.Candidate,
		"forming", s.Forming, "learner", s.Learner, "suspect", s.Suspect, "alone", s.Alone, "diverged", s.Diverged))
}

func (d *dumper) catchup(f *inspect.CatchupFound) error {
	s := &f.State
	return d.print(f.Offset, "catchup", fieldList{}.with("slot", f.Slot, "generation", f.Generation, "leader", s.Leader,
		"epoch", s.Epoch, "from_index", s.From.Index, "from_epoch", s.From.Epoch, "target_index", s.Target.Index,
		"target_epoch", s.Target.Epoch, "begun", unixMs(s.BegunMs), "streams", s.Streams, "streams_done", s.StreamsDone,
		"records", s.Records, "bytes", s.Bytes, "metadata", s.Metadata, "cursors", s.Cursors, "windows", s.Windows))
}

// clip truncates a key or value to --max-value.
func (d *dumper) clip(b []byte) cli.Payload {
	if d.o.maxValue >= 0 && len(b) > d.o.maxValue {
		return cli.Payload{Bytes: b[:d.o.maxValue], Clipped: true}
	}
	return cli.Payload{Bytes: b}
}

// print prints a line, except with --check.
func (d *dumper) print(offset int64, what string, fields fieldList) error {
	if d.o.check {
		return nil
	}
	return d.line(offset, what, fields)
}

func (d *dumper) line(offset int64, what string, fields fieldList) error {
	all := slices.Concat(fieldList{{"file", d.path}, {"offset", offset}, {"type", what}}, fields)
	if d.json {
		return all.writeJSON(d.out, d.terminal)
	}
	if !d.terminal {
		return all.writeText(d.out)
	}
	var text bytes.Buffer
	w := bufio.NewWriter(&text)
	_, _ = all.writeText(w), w.Flush() // to memory
	_, err := d.out.Write(cli.AppendEscaped(nil, text.Bytes()))
	return invocation.OutputError(err)
}

func logType(k wal.StreamKind) string {
	switch k {
	case wal.Ledger:
		return "ledger"
	case wal.Metadata:
		return "metadata_log"
	case wal.Messages, wal.Replica:
	}
	return "segment"
}

// stream returns the fields that identify a stream.
func stream(id wal.StreamID) fieldList {
	switch id.Kind {
	case wal.Ledger:
		return fieldList{{"stream", "ledger"}}
	case wal.Metadata:
		return fieldList{{"stream", "metadata"}}
	case wal.Replica:
		return fieldList{{"stream", "position"}}
	case wal.Messages:
	}
	return fieldList{{"topic_id", id.Topic}, {"partition", id.Partition}}
}

func unixMs(ms uint64) string {
	if ms > maxUnixMs {
		return fmt.Sprintf("%d ms", ms)
	}
	return time.UnixMilli(int64(ms)).UTC().Format("2006-01-02T15:04:05.000Z")
}

// maxUnixMs is the end of the year 9999, the last one that RFC 3339 can write.
const maxUnixMs = 253402300799999

func hex64(v uint64) string { return fmt.Sprintf("%016x", v) }

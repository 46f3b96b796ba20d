//go:build linux

package dump

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	"github.com/mortarmq/mortarmq/wal"
	"github.com/mortarmq/mortarmq/wal/inspect"
)

// journalSummary combines the files of one journal. A file whose first round is gone looks unused, so missing rounds
// can be detected only from all files together.
type journalSummary struct {
	// found means that some file has rounds.
	found bool
	// first is the offset of the current file's first round, or 0 once that round has been seen.
	first int64
	// spans are the rounds that recovery would find.
	spans []roundSpan
	// settled is the newest checkpointed round, and marked the newest durable one according to the mark file.
	settled, marked wal.RoundNumber
}

// roundSpan is a range of consecutive rounds.
type roundSpan struct{ first, last wal.RoundNumber }

// missing returns the oldest round that recovery needs but would not find, or 0.
func (j *journalSummary) missing() wal.RoundNumber {
	newest := max(j.settled, j.marked)
	next := min(j.settled+1, newest)
	if slices.ContainsFunc(j.spans, func(s roundSpan) bool { return s.first == j.settled+1 }) {
		next = j.settled + 1 // the file with the previous round may have been reused
	}
	for next > 0 {
		found := false
		for _, s := range j.spans {
			if s.first <= next && next <= s.last {
				next, found = s.last+1, true
			}
		}
		switch {
		case next > newest:
			return 0
		case !found:
			return next
		}
	}
	return 0
}

// journal returns the summary of the current file's journal. A journal's files share a directory.
func (d *dumper) journal() *journalSummary {
	dir := filepath.Dir(d.path)
	if d.journals == nil {
		d.journals = map[string]*journalSummary{}
	}
	j := d.journals[dir]
	if j == nil {
		j = &journalSummary{}
		d.journals[dir] = j
	}
	return j
}

// note adds a finding to the summary of its journal.
func (d *dumper) note(f inspect.Finding) {
	switch f := f.(type) {
	case *inspect.JournalFound:
		d.current = d.journal()
		d.current.found, d.current.first = true, f.First
	case *inspect.RoundFound:
		if f.Offset == d.current.first {
			d.current.first = 0
		}
		if f.Stale || d.current.first != 0 {
			return
		}
		if n := len(d.current.spans); n > 0 && d.current.spans[n-1].last+1 == f.Number {
			d.current.spans[n-1].last = f.Number
		} else {
			d.current.spans = append(d.current.spans, roundSpan{f.Number, f.Number})
		}
	case *inspect.MarkFound:
		j := d.journal()
		j.marked = max(j.marked, f.Round)
	case *inspect.TableFound:
		if f.Current {
			d.journal().settled = f.Round
		}
	}
}

// checkJournals reports missing rounds, after all files of a directory have been read.
func (d *dumper) checkJournals() error {
	for _, dir := range slices.Sorted(maps.Keys(d.journals)) {
		j := d.journals[dir]
		n := j.missing()
		if !j.found || n == 0 {
			continue
		}
		d.path = dir
		d.damaged++
		err := d.line(0, "damage", fieldList{}.with("round", n,
			"reason", fmt.Sprintf("rounds up to %d were durable, but none of the journal's files leads to this one",
				max(j.settled, j.marked))))
		if err != nil {
			return err
		}
	}
	d.journals = nil
	return nil
}

//go:build linux

package main

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	"github.com/mortarmq/mortarmq/wal"
)

// journalSum is what the files of a directory say about one journal. A file whose first round is gone looks like one that was never used, so only all
// of them together tell that rounds are missing.
type journalSum struct {
	// found tells that there is a file with rounds.
	found bool
	// first is where the rounds of the file being printed begin; 0 once that one was seen.
	first int64
	// spans are the rounds that a start of the broker would find.
	spans []roundSpan
	// settled is the newest round that the journal isn't needed for any more, as the checkpoint table says, marked the newest one that
	// the mark file calls durable.
	settled, marked wal.RoundNumber
}

// roundSpan is rounds that follow each other.
type roundSpan struct{ first, last wal.RoundNumber }

// missing returns the oldest round that a start of the broker would look for in vain, or 0.
func (j *journalSum) missing() wal.RoundNumber {
	newest := max(j.settled, j.marked)
	next := min(j.settled+1, newest)
	if slices.ContainsFunc(j.spans, func(s roundSpan) bool { return s.first == j.settled+1 }) {
		next = j.settled + 1 // the file with the one before may have been used again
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

// journal returns what is known so far of the journal whose file is being printed: all of them are in one directory.
func (d *dumper) journal() *journalSum {
	dir := filepath.Dir(d.path)
	if d.journals == nil {
		d.journals = map[string]*journalSum{}
	}
	j := d.journals[dir]
	if j == nil {
		j = &journalSum{}
		d.journals[dir] = j
	}
	return j
}

// note keeps what a finding says about a journal.
func (d *dumper) note(f wal.Finding) {
	switch f := f.(type) {
	case *wal.JournalFound:
		d.in = d.journal()
		d.in.found, d.in.first = true, f.First
	case *wal.RoundFound:
		if f.Offset == d.in.first {
			d.in.first = 0
		}
		if f.Stale || d.in.first != 0 {
			return
		}
		if n := len(d.in.spans); n > 0 && d.in.spans[n-1].last+1 == f.Number {
			d.in.spans[n-1].last = f.Number
		} else {
			d.in.spans = append(d.in.spans, roundSpan{f.Number, f.Number})
		}
	case *wal.MarkFound:
		j := d.journal()
		j.marked = max(j.marked, f.Round)
	case *wal.TableFound:
		if f.Current {
			d.journal().settled = f.Round
		}
	}
}

// checkJournals reports rounds that are missing, once all files of a directory were seen.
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
			"reason", fmt.Sprintf("rounds up to %d were durable, but none of the journal's files leads to this one", max(j.settled, j.marked))))
		if err != nil {
			return err
		}
	}
	d.journals = nil
	return nil
}

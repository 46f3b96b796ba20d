// Package logevent gives log records stable ids. The wording of a record may change in any release; its "event" attribute does not, so alerts,
// the manual and the simulator's safety checks match on that.
//
//	log.Warn("uncommitted rounds truncated", logevent.TailTruncated.Attr(), "log", n)
//
// An id has the form area.what_happened and is never renamed or reused.
package logevent

import (
	"log/slog"
	"maps"
	"slices"
)

// Key is the name of the attribute that carries the id.
const Key = "event"

// ID identifies one kind of log record.
type ID string

// meanings is written only while the package is initialized.
var meanings = map[ID]string{}

// define adds an id to the catalog. meaning tells an operator what happened and what, if anything, to do.
func define(id ID, meaning string) ID {
	if _, taken := meanings[id]; taken {
		panic("logevent: duplicate id " + id)
	}
	meanings[id] = meaning
	return id
}

// Attr returns the attribute to pass to a logger.
func (id ID) Attr() slog.Attr { return slog.String(Key, string(id)) }

// Meaning returns the event's description for the reference manual.
func (id ID) Meaning() string { return meanings[id] }

// All returns every id, sorted.
func All() []ID { return slices.Sorted(maps.Keys(meanings)) }

// Of returns the id of a record, or "" if it has none.
func Of(r slog.Record) (id ID) {
	r.Attrs(func(a slog.Attr) bool {
		if a.Key == Key {
			id = ID(a.Value.String())
		}
		return id == ""
	})
	return id
}

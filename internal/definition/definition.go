// Package definition has the definition of a spread topic, and the steps that copy it between the topic's shares.
//
// A definition is the topic's settings and its consumer groups with theirs. The topic's first share is its authority:
// only that share accepts changes, and each change raises the version. The other shares follow.
//
// Brokers do not connect to each other, so a client or the controller carries the definition, in three steps:
//
//  1. Read the follower's copy, which comes with a [Ticket].
//  2. Read the authority's.
//  3. Write the authority's to the follower, with the ticket.
//
// The follower refuses a ticket that is older than its last change, so a slow carrier cannot undo a newer copy and
// any number of them may run at once. The ticket also proves that the definition was read after the follower chose
// what retention should remove. A follower removes nothing without that proof, so no clock is involved.
package definition

import (
	"encoding/json"
	"slices"
	"strings"
)

// MaxVersion bounds versions and group ids, so that they are exact in any JSON reader and cannot overflow.
const MaxVersion = 1 << 52

// Definition is the whole definition of a topic, or the part that a request selects.
type Definition struct {
	Version  uint64          `json:"version"`
	Settings json.RawMessage `json:"settings,omitempty"`
	// Groups are sorted by name.
	Groups []Group `json:"groups,omitempty"`
}

// Group is a consumer group.
type Group struct {
	Name string `json:"name"`
	// ID is the version that created the group, and tells apart the groups that have had this name. It is 0 on an
	// independent share.
	ID uint64 `json:"id"`
	// Latest says that the group started at the latest messages.
	Latest   bool            `json:"latest,omitempty"`
	Settings json.RawMessage `json:"settings"`
}

// Group returns the group of that name, or nil.
func (d *Definition) Group(name string) *Group {
	byName := func(g Group, name string) int { return strings.Compare(g.Name, name) }
	if i, ok := slices.BinarySearchFunc(d.Groups, name, byName); ok {
		return &d.Groups[i]
	}
	return nil
}

// Role is what a share does with its copy of the definition.
type Role string

// The roles.
const (
	// Independent shares accept changes and apply retention by themselves, as all do below feature level 3.
	Independent Role = "independent"
	// Authority is the role of the first share.
	Authority Role = "authority"
	// Follower is the role of the other shares, and of a first share that was restored from a backup.
	Follower Role = "follower"
)

// Status summarizes a share's copy.
type Status struct {
	Topic string `json:"topic"`
	// Route is the id of the topic's route.
	Route uint64 `json:"route,string"`
	Role  Role   `json:"role"`
	// Storable says that the replica group has the feature level to leave the role Independent.
	Storable bool `json:"storable"`
	// Version is that of the last whole definition. A follower may have parts of later ones.
	Version uint64 `json:"version"`
	// Digest is equal on shares that have the same settings and groups.
	Digest string `json:"digest"`
	// Waiting says that retention or deliveries wait for the share's copy to be confirmed.
	Waiting bool `json:"waiting,omitempty"`
}

// Ticket names the moment at which a share was read. Only that share interprets it.
type Ticket struct {
	Epoch  uint64 `json:"epoch"`
	Change uint64 `json:"change"`
	Trim   uint64 `json:"trim"`
}

// Copy is the result of reading a share.
type Copy struct {
	Status     Status     `json:"status"`
	Ticket     Ticket     `json:"ticket"`
	Definition Definition `json:"definition"`
}

// Write is the request to store a definition, or a part of one.
type Write struct {
	Route      uint64     `json:"route,string"`
	Ticket     Ticket     `json:"ticket"`
	Definition Definition `json:"definition"`
	// Appoint makes the first share the authority. It needs a whole definition.
	Appoint bool `json:"appoint,omitempty"`
}

// Result is the response to a Write.
type Result struct {
	// Stale says that nothing was done because the share has changed since it was read. The steps must be repeated.
	Stale bool `json:"stale,omitempty"`
	// Changed says that the share's settings or groups were different.
	Changed bool `json:"changed,omitempty"`
}

// Package health describes the broker's condition as a value, and renders it as the text of /healthz. Its functions
// receive the state of the broker's parts as values.
package health

import (
	"slices"
	"strings"
)

// maxNamedItems bounds the topics or groups that one condition names.
const maxNamedItems = 3

// Report is the broker's condition at one moment.
type Report struct {
	Healthy bool
	// State is the broker's role, or why it does not serve.
	State string
	// Restriction is engine.Health.Restriction, where it applies to the role.
	Restriction string
	// StalledLoops names the loops that make no progress, and FullDisks the nodes whose disks are nearly full.
	StalledLoops, FullDisks []string
	// LostPorts has the addresses that could not be reopened after a pause.
	LostPorts []string
	// MissingPeers describes the nodes without a connection, if that may be why nobody leads.
	MissingPeers []string
	// Conditions need an operator's attention, but leave the broker healthy.
	Conditions []string
}

// Add appends conditions.
func (r *Report) Add(conditions ...[]string) {
	r.Conditions = append(r.Conditions, slices.Concat(conditions...)...)
}

// NeedsAttention reports whether anything is wrong.
func (r Report) NeedsAttention() bool {
	return !r.Healthy || r.Restriction != "" || len(r.FullDisks) > 0 || len(r.Conditions) > 0
}

// String returns the health text.
func (r Report) String() string {
	text := r.State
	if len(r.StalledLoops) > 0 {
		text = StalledLoops(r.StalledLoops) + "; " + text
	}
	if len(r.LostPorts) > 0 {
		text = "cannot listen on " + strings.Join(r.LostPorts, ", ") + ": see the log; " + text
	}
	if r.Restriction != "" {
		text += ", " + r.Restriction
	}
	if len(r.FullDisks) > 0 {
		text += "; disks nearly full: " + strings.Join(r.FullDisks, ", ")
	}
	if len(r.MissingPeers) > 0 {
		text += ": " + strings.Join(r.MissingPeers, "; ")
	}
	return strings.Join(append([]string{text}, r.Conditions...), "; ")
}

// Package features measures each feature through each interface, beside the least that its work could cost. It serves
// `make bench ROWS=features`.
//
// To add cells, write a function that returns them, as messaging.go does, and add it to All. The table then shows
// them, ROWS= selects them by name, and BASE= compares them.
package features

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
)

// Set is the name that selects all cells.
const Set = "features"

// Cell is one line of the table: a feature through one interface, in one variation.
type Cell struct {
	// Feature and Variation are parts of the name, so they have no spaces or slashes.
	Feature, Variation string
	// Work takes turns with Floor: the same through the fastest interface, or an empty handler of the same protocol.
	Work, Floor Work
	Figure      rows.Figure
	// Rounds, if set, replaces the default for a cell whose turns are long.
	Rounds int
}

// Name has the form feature/interface/variation.
func (c Cell) Name() string { return c.Feature + "/" + c.Work.Via + "/" + c.Variation }

// Work is one side of a cell.
type Work struct {
	// Via names the interface. That of a floor may be any short text.
	Via string
	// Setup is the server. The default is OneNode.
	Setup *Setup
	// Follower makes Turn.Node a follower.
	Follower bool
	// Run does one turn: it prepares the work, passes it to Turn.Measure, checks that it was done, and removes what it
	// stored. An error that wraps rows.ErrSkipped says that this machine lacks something.
	Run func(ctx context.Context, t *Turn) error
}

// The figures by which a cell is compared with its floor.
var (
	Rate    = rows.Figure{Name: "per s", Value: results.MsgsPerSec, Good: rows.Higher}
	Bytes   = rows.Figure{Name: "MB/s", Value: results.MBPerSec, Good: rows.Higher}
	Latency = rows.Figure{Name: "µs p50", Value: results.P50, Good: rows.Lower}
)

// All returns the cells in the order in which they run. A server runs from its first cell to its last.
func All() []Cell {
	return slices.Concat(
		messagingCells(),
		operationCells(),
	)
}

// WriteInventory prints each cell with its floor.
func WriteInventory(w io.Writer) error {
	var b strings.Builder
	b.WriteString("\nROWS=" + Set + " selects these cells. In their names, a * matches one part, as in '*/http/*'.\n")
	for _, c := range All() {
		fmt.Fprintf(&b, "  %-36s beside %s\n", c.Name(), c.Floor.Via)
	}
	_, err := io.WriteString(w, b.String())
	return err
}

// Names returns the names of all cells.
func Names() (names []string) {
	for _, c := range All() {
		names = append(names, c.Name())
	}
	return names
}

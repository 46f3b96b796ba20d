package kafkaimport

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
)

// copyRow describes what one run did for a topic.
type copyRow struct {
	Topic      string `json:"topic"`
	Partitions int    `json:"partitions"`
	Messages   int64  `json:"messages"`
	Bytes      int64  `json:"bytes"`
	// Missed counts the offsets that Kafka removed before they were copied.
	Missed int64 `json:"missed"`
}

// progress tracks how far each partition is copied. It is safe for concurrent use.
type progress struct {
	mu    sync.Mutex
	began time.Time
	all   map[partition]*partitionProgress
	// entries counts the stored entries.
	entries int64
}

type partitionProgress struct {
	// active is set for the partitions of the current pass.
	active           bool
	start, end, goal int64
	// held counts the offsets after goal, which wait for an open transaction.
	held             int64
	messages, bytes  int64
	missed, missedTo int64
	// lastEntry is the value of progress.entries at the partition's latest entry.
	lastEntry int64
}

func newProgress() *progress {
	return &progress{began: time.Now(), all: map[partition]*partitionProgress{}}
}

// begin starts a pass.
func (g *progress) begin(ours, theirs map[partition]extent) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, state := range g.all {
		state.active = false
	}
	for p, here := range ours {
		state := cmp.Or(g.all[p], new(partitionProgress))
		state.active, state.start, state.end, state.goal = true, theirs[p].start, here.end, theirs[p].stable
		state.held = theirs[p].end - theirs[p].stable
		g.all[p] = state
	}
}

func (g *progress) stored(e *entry) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.entries++
	state := g.all[e.partition]
	state.end, state.lastEntry = e.Offset+int64(e.Gap), g.entries
	if e.batch != nil {
		state.end = e.batch.last() + 1
		state.messages += e.batch.count()
		state.bytes += int64(len(e.batch))
	}
}

// missed counts removed offsets, once even if the pass is repeated. It reports whether any is new.
func (g *progress) missed(p partition, from, to int64) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	state := g.all[p]
	added := max(to-max(from, state.missedTo), 0)
	state.missed += added
	state.missedTo = max(state.missedTo, to)
	return added > 0
}

// checkComplete fails if this run has missed offsets.
func (g *progress) checkComplete() error {
	var missed int64
	for _, row := range g.rows() {
		missed += row.Missed
	}
	if missed == 0 {
		return nil
	}
	return exit.With(exit.Local, fmt.Errorf("the copy lacks %s that Kafka had already removed",
		cli.Count(int(missed), "offset")))
}

// ends returns how far the partitions of the current pass are copied.
func (g *progress) ends() map[partition]int64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	ends := map[partition]int64{}
	for p, state := range g.all {
		if state.active {
			ends[p] = state.end
		}
	}
	return ends
}

// longestWaitingFirst orders partitions so that passes which run out of time do not starve any.
func (g *progress) longestWaitingFirst(parts []partition) []partition {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.SortedStableFunc(slices.Values(parts), func(p, q partition) int {
		return cmp.Compare(g.all[p].lastEntry, g.all[q].lastEntry)
	})
}

// totals returns the offsets that remain, those that Kafka has, and the bytes that this run has copied.
func (g *progress) totals() (behind, offsets, bytes int64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, state := range g.all {
		bytes += state.bytes
		if state.active {
			behind += max(state.goal-max(state.end, state.start), 0)
			offsets += state.goal - state.start
		}
	}
	return behind, offsets, bytes
}

func (g *progress) behind() int64 {
	behind, _, _ := g.totals()
	return behind
}

// held returns the partitions of the current pass that have an open transaction.
func (g *progress) held() map[partition]extent {
	g.mu.Lock()
	defer g.mu.Unlock()
	held := map[partition]extent{}
	for p, state := range g.all {
		if end := state.goal + state.held; state.active && state.held > 0 && state.end < end {
			held[p] = extent{state.start, state.goal, end}
		}
	}
	return held
}

// heldOffsets counts the offsets that wait for open transactions.
func heldOffsets(extents map[partition]extent) (n int64) {
	for _, e := range extents {
		n += e.end - e.stable
	}
	return n
}

// noteHeld names the partitions that have an open transaction.
func (m *move) noteHeld(extents map[partition]extent) {
	for _, p := range slices.SortedFunc(maps.Keys(extents), partition.compare) {
		if e := extents[p]; e.stable < e.end {
			m.noteOnce("warning: %s of %v cannot be copied until the open transaction at offset %d ends",
				cli.Count(int(e.end-e.stable), "offset"), p, e.stable)
		}
	}
}

func (g *progress) String() string {
	behind, offsets, bytes := g.totals()
	rate := float64(bytes) / max(time.Since(g.began).Seconds(), 1)
	held := heldOffsets(g.held())
	line := fmt.Sprintf("%s %s copied, %s/s, %d offsets behind",
		cli.ProgressBar(uint64(offsets-behind), uint64(offsets+held)), cli.Bytes(uint64(bytes)),
		cli.Bytes(uint64(rate)), behind+held)
	if held > 0 {
		line += fmt.Sprintf(" (%d wait for open transactions)", held)
	}
	return line
}

func (g *progress) rows() []copyRow {
	g.mu.Lock()
	defer g.mu.Unlock()
	rows := []copyRow{}
	for _, p := range slices.SortedFunc(maps.Keys(g.all), partition.compare) {
		if len(rows) == 0 || rows[len(rows)-1].Topic != p.topic {
			rows = append(rows, copyRow{Topic: p.topic})
		}
		row, state := &rows[len(rows)-1], g.all[p]
		row.Partitions++
		row.Messages += state.messages
		row.Bytes += state.bytes
		row.Missed += state.missed
	}
	return rows
}

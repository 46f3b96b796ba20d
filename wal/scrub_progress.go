package wal

import (
	"cmp"
	"encoding/json"
	"path/filepath"
	"time"

	"github.com/mortarmq/mortarmq/ring"
)

const (
	// scrubFile, in the journal's directory, holds a scrubPosition.
	scrubFile = "scrub.json"
	// scrubSaveEvery bounds the work that is repeated after a crash.
	scrubSaveEvery = time.Minute
)

// scrubPosition is the progress of a pass, which visits segments in the order of these fields. The zero value is the
// start.
type scrubPosition struct {
	Topic     uint16   `json:"topic_id"`
	Partition uint16   `json:"partition"`
	Base      Sequence `json:"base_sequence"`
	Offset    uint32   `json:"offset"`
}

// resumeOffset returns the offset in seg at which a pass continues from p. due is false if the pass has finished seg.
func (p scrubPosition) resumeOffset(seg *segment) (off int64, due bool) {
	id := StreamID{Kind: Messages, Topic: p.Topic, Partition: p.Partition}
	order := cmp.Or(compareStreams(seg.st.id, id), cmp.Compare(seg.base, p.Base))
	if order == 0 {
		off = floorIndexBlock(int64(p.Offset))
	}
	return off, order >= 0
}

// scrubProgress carries a pass across restarts. The file is only a hint: a missing or wrong one affects a single pass.
type scrubProgress struct {
	s               *Store
	position, saved scrubPosition
	savedAt         time.Duration
	loaded          bool
}

func (p *scrubProgress) path() string { return filepath.Join(p.s.journalDir, scrubFile) }

// load calls then, possibly at once, with the position at which a pass begins.
func (p *scrubProgress) load(then func(scrubPosition)) {
	p.savedAt = p.s.now
	if p.loaded {
		then(p.position)
		return
	}
	p.loaded = true
	p.s.readSmallFile(p.path(), ring.BlockSize, func(b []byte, err error) {
		if err == nil && json.Unmarshal(b, &p.saved) == nil {
			p.position = p.saved
		}
		then(p.position)
	})
}

func (p *scrubProgress) advance(seg *segment, off int64) {
	p.position = scrubPosition{seg.st.id.Topic, seg.st.id.Partition, seg.base, uint32(off)}
	if p.s.now-p.savedAt >= scrubSaveEvery {
		p.save()
	}
}

func (p *scrubProgress) finish() {
	p.position = scrubPosition{}
	p.save()
}

func (p *scrubProgress) save() {
	s, position := p.s, p.position
	if (position == p.saved && !s.atomicWrites.has(p.path())) || s.spaceWaiters.diskFull {
		return
	}
	p.savedAt = s.now
	b, _ := json.Marshal(position) // integers only
	s.atomicWrites.add(&atomicWrite{
		path: p.path(), bestEffort: true,
		build: func() [][]byte { return [][]byte{b, {'\n'}} },
		done:  func() { p.saved = position },
	})
}

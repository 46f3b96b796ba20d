package journal

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// RunOptions lets a journal write the records of busy partitions to run files, which become their segments; see
// docs/internals/storage.md#run-files. The zero value turns that off.
type RunOptions struct {
	// FileBytes is the size of a run file, a multiple of ring.BlockSize.
	FileBytes int64
	// WindowBytes bounds the memory of the rounds of one Window, which are kept until it ends.
	WindowBytes int64
	// A busy partition must have at least BusyBytes in a window, and on average at least RunBytes in each round that
	// has its records.
	BusyBytes int64
	RunBytes  int
	// BusyPercent is the minimum percentage of a window's bytes that the busy partitions must have together. Below it,
	// no partition counts as busy.
	BusyPercent int64
}

const (
	// WindowAge is how long a window lasts at most.
	WindowAge = 2 * time.Second
	// maxBusyPartitions bounds the run files of a window, and so the writes of a round.
	maxBusyPartitions = 4
	// maxSplitBytes bounds a split round, because writing and recovering it takes twice its memory.
	maxSplitBytes = 4 << 20
	// maxWatchedPartitions bounds the partitions whose traffic is counted.
	maxWatchedPartitions = 16
	// A busy partition has at least 1/busyShareDivisor of a window's bytes.
	busyShareDivisor = 8
	// A round is small if it has records of the watched partitions, but less than RunBytes/smallRoundDivisor of them.
	smallRoundDivisor = 4
	// smallRoundLimit consecutive small rounds end a window. A run file saves them almost nothing, and its new blocks
	// cost each of them further flushes. A busy producer causes a few, as when it starts again after a pause.
	smallRoundLimit = 4
	// maxEndedWindows bounds the windows that wait for a checkpoint, and so the open files and the recovery time.
	maxEndedWindows = 4
	// MaxRunFiles bounds the open run files: spare ones, and those of the current and the ended windows.
	MaxRunFiles = (maxEndedWindows + 2) * maxBusyPartitions
)

// partitionTraffic holds one partition's statistics for the current window.
type partitionTraffic struct {
	stream                    format.StreamID
	windowBytes, windowRounds int64
	// busy is set if the partition was busy in the previous window. file is its run file in this window, or nil. Once
	// file is set, all the partition's records go there until the window ends.
	busy bool
	file *RunFile
	// currentRoundBytes counts its bytes in the round that is being sealed.
	currentRoundBytes int
}

// splitter decides which records go to run files.
type splitter struct {
	opts            *JournalOptions
	files           runFiles
	placer          placer
	runFilesAllowed bool
	linkingFailed   atomic.Bool

	watched           []partitionTraffic
	numBusyPartitions int // how many watched partitions are busy
	// windowBytes counts the bytes of the window's rounds, and bytesSinceLastSplit those since the last split round.
	windowBytes, bytesSinceLastSplit int64
	// windowUnusedBytes is the memory that the window's rounds hold besides their bytes.
	windowUnusedBytes int64
	// smallRounds counts the small rounds since the watched partitions last had a larger one.
	smallRounds int
	// windowDeadline is when the window ends. It is 0 until the next step sets it.
	windowDeadline time.Duration
	now            time.Duration // of the last step
	// window is nil until a run file is in use.
	window *Window
}

// AllowRunFiles turns the use of run files on or off. The owner turns it on if the
// disk has ample space.
func (j *Journal) AllowRunFiles(allowed bool) { j.splitter.runFilesAllowed = allowed }

// ReleaseRunFiles lets the journal remove the run files of rounds up to upTo. Both slots of the checkpoint table must
// cover that round, because recovery may use either.
func (j *Journal) ReleaseRunFiles(upTo format.RoundNumber) {
	j.splitter.files.releasedUpTo = max(j.splitter.files.releasedUpTo, upTo)
}

func (s *splitter) enabled() bool {
	return s.runFilesAllowed && s.opts.Runs.FileBytes > 0 && !s.linkingFailed.Load()
}

// stepRunFiles ends a window that is too old, and keeps a spare file for each busy partition.
func (j *Journal) stepRunFiles(now time.Duration) time.Duration {
	s, next := &j.splitter, Never
	s.now = now
	switch {
	case len(s.watched) == 0:
	case !s.enabled():
		s.endWindowAndUnwatch(j.nextRound - 1)
	case s.windowDeadline != 0 && now >= s.windowDeadline:
		s.endWindow(j.nextRound - 1)
	}
	if len(s.watched) > 0 {
		if s.windowDeadline == 0 {
			s.windowDeadline = now + WindowAge
		}
		next = s.windowDeadline
	}
	return min(next, s.files.step(j.disk, now, s.numBusyPartitions))
}

// endWindowAndUnwatch ends the window and forgets all traffic.
func (s *splitter) endWindowAndUnwatch(last format.RoundNumber) {
	s.watched = s.watched[:0]
	s.endWindow(last)
}

// endWindow finishes the run files, and finds the partitions that are busy in the next window.
func (s *splitter) endWindow(last format.RoundNumber) {
	s.placer.reset()
	if w := s.window; w != nil {
		w.lastRound.Store(uint64(last))
		s.files.endedWindows = append(s.files.endedWindows, w)
	}
	o, busy, busyBytes := &s.opts.Runs, s.watched[:0], int64(0)
	// If the window ends early, scale BusyBytes down to the fraction of its size or time that was used.
	fraction := float64(s.windowBytes) / float64(max(o.WindowBytes, 1))
	if s.windowDeadline != 0 {
		fraction = max(fraction, float64(s.now-(s.windowDeadline-WindowAge))/float64(WindowAge))
	}
	minBytes := max(int64(float64(o.BusyBytes)*min(fraction, 1)), s.windowBytes/busyShareDivisor, 1)
	for _, t := range s.watched {
		if len(busy) < maxBusyPartitions && t.windowBytes >= minBytes && t.windowBytes >= t.windowRounds*int64(o.RunBytes) {
			busy = append(busy, partitionTraffic{stream: t.stream, busy: true})
			busyBytes += t.windowBytes
		}
	}
	if 100*busyBytes < o.BusyPercent*s.windowBytes {
		busy = busy[:0]
	}
	s.watched, s.numBusyPartitions, s.window, s.windowDeadline = busy, len(busy), nil, 0
	s.windowBytes, s.windowUnusedBytes, s.bytesSinceLastSplit = 0, 0, 0
}

// isBusy reports whether a stream's records are likely to go to a run file.
func (s *splitter) isBusy(id format.StreamID) bool {
	if s.numBusyPartitions == 0 {
		return false
	}
	t := s.trafficOf(id)
	return t != nil && t.busy
}

func (s *splitter) trafficOf(id format.StreamID) *partitionTraffic {
	for i := range s.watched {
		if s.watched[i].stream == id {
			return &s.watched[i]
		}
	}
	return nil
}

// countPartitionBytes sets currentRoundBytes for each watched partition, and starts to watch those that have large
// entries in r.
func (s *splitter) countPartitionBytes(r *Round) {
	for i := range s.watched {
		s.watched[i].currentRoundBytes = 0
	}
	for i := range r.Entries {
		e := &r.Entries[i]
		switch t := s.trafficOf(e.Stream); {
		case t != nil:
			t.currentRoundBytes += int(e.Len)
		case e.Stream.Kind == format.Messages && int(e.Len) >= s.opts.Runs.RunBytes && len(s.watched) < maxWatchedPartitions:
			s.watched = append(s.watched, partitionTraffic{stream: e.Stream, currentRoundBytes: int(e.Len)})
		}
	}
}

// countSmallRound updates smallRounds after countPartitionBytes. A round of only other streams changes nothing, because
// it is never split.
func (s *splitter) countSmallRound() {
	bytes := 0
	for i := range s.watched {
		bytes += s.watched[i].currentRoundBytes
	}
	switch {
	case bytes >= s.opts.Runs.RunBytes/smallRoundDivisor:
		s.smallRounds = 0
	case bytes > 0:
		s.smallRounds++
	}
}

// mayBeginRunFile reports whether the records of t in the current round may be the first of a run file.
func (s *splitter) mayBeginRunFile(t *partitionTraffic) bool {
	return t.busy && s.smallRounds == 0 && len(s.files.endedWindows) < maxEndedWindows &&
		s.fitsRunFile(0, t.currentRoundBytes)
}

// runWriteLen returns the length of the write that adds n bytes of records to a run file that ends at end.
func runWriteLen(end int64, n int) int {
	if end == 0 {
		n += format.SegmentHeaderLen
	}
	return paddedRunLen(n)
}

// paddedRunLen returns the length of n bytes of records with their padding.
func paddedRunLen(n int) int { return n + format.PadLen(int64(n)) }

func (s *splitter) fitsRunFile(end int64, n int) bool {
	return end+int64(runWriteLen(end, n)) <= s.opts.Runs.FileBytes
}

// windowFull reports whether r must begin another window. countPartitionBytes must have been called for r. A window
// that does not use run files ends early, so that a partition that becomes busy is soon noticed.
func (s *splitter) windowFull(r *Round) bool {
	o := &s.opts.Runs
	overflows := func(t partitionTraffic) bool { return t.file != nil && !s.fitsRunFile(t.file.End, t.currentRoundBytes) }
	memoryBytes := s.windowBytes + s.windowUnusedBytes + int64(r.encodedBytes+r.unusedBytes)
	return memoryBytes > o.WindowBytes || s.bytesSinceLastSplit >= 2*o.BusyBytes ||
		slices.ContainsFunc(s.watched, overflows)
}

// splitIfWorthwhile decides whether r, which will get the given number, is split: whether the records of busy
// partitions are written to their run files instead of the journal file. It also updates the statistics and ends a
// window that is full or whose rounds have become small.
func (s *splitter) splitIfWorthwhile(r *Round, number format.RoundNumber) {
	if (len(s.watched) == 0 && r.encodedBytes < s.opts.Runs.RunBytes) || (!s.enabled() && s.window == nil) {
		return
	}
	if !s.enabled() || r.position.Flags&CatchupRound != 0 || r.encodedBytes > maxSplitBytes {
		s.endWindowAndUnwatch(number - 1)
		return
	}
	s.countPartitionBytes(r)
	if s.windowFull(r) {
		s.endWindow(number - 1)
		s.countPartitionBytes(r)
	}
	if len(s.watched) == 0 {
		return
	}
	s.countSmallRound()
	if s.smallRounds >= smallRoundLimit {
		// This also applies before a partition is busy, so that such traffic does not begin one file after another.
		s.endWindowAndUnwatch(number - 1)
		return
	}
	s.windowBytes += int64(r.encodedBytes)
	s.windowUnusedBytes += int64(r.unusedBytes)
	s.bytesSinceLastSplit += int64(r.encodedBytes)
	var targets [maxBusyPartitions]*partitionTraffic
	n, spare, size := 0, len(s.files.spareFiles), 0
	for i := range s.watched {
		t := &s.watched[i]
		if t.currentRoundBytes == 0 {
			continue
		}
		t.windowBytes += int64(t.currentRoundBytes)
		t.windowRounds++
		switch {
		case r.isPlacedFor(t.file): // it needs no further memory
		case t.file != nil:
			size += runWriteLen(t.file.End, t.currentRoundBytes)
		case spare > 0 && s.mayBeginRunFile(t):
			spare--
			size += runWriteLen(0, t.currentRoundBytes)
		default:
			continue
		}
		targets[n] = t
		n++
	}
	if n > 0 && !s.split(r, targets[:n], size) {
		s.endWindow(number - 1) // a file with a gap could not become a segment
	}
	r.window = s.window
}

// split moves the records of targets from the journal write of r to run file writes. Those that are not placed take
// size bytes in total. It returns false if there is no memory for them.
func (s *splitter) split(r *Round, targets []*partitionTraffic, size int) bool {
	stub := r.encodedBytes
	for i := range r.Entries {
		if e := &r.Entries[i]; slices.ContainsFunc(targets, func(t *partitionTraffic) bool { return t.stream == e.Stream }) {
			stub -= int(e.Len) - runLocationLen
		}
	}
	slab := s.opts.Pool.Get(format.BlockAlign(stub) + size)
	if slab == nil {
		return false
	}
	if s.window == nil {
		s.window = &Window{minLinkBytes: s.opts.Runs.BusyBytes, linkingFailed: &s.linkingFailed}
	}
	buf := r.beginSplit(slab, stub)
	for _, t := range targets {
		if t.file == nil {
			t.file = s.files.takeSpare()
			t.file.window, t.file.Header = s.window, format.SegmentHeader{Stream: t.stream, Journal: s.opts.ID}
			s.window.files = append(s.window.files, t.file)
			s.placer.add(t.stream)
		}
		n := runWriteLen(t.file.End, t.currentRoundBytes)
		if r.isPlacedFor(t.file) {
			r.moveRecordsToRunFile(t.file, r.placedRunOf(t.stream).buf[:n:n])
			continue
		}
		r.moveRecordsToRunFile(t.file, buf[:n:n])
		buf = buf[n:]
	}
	s.bytesSinceLastSplit = 0
	return true
}

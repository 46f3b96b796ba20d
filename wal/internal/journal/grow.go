package journal

import (
	"errors"
	"path/filepath"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

const (
	// makerBufferBytes is the size of a fileMaker's buffer: zeros, followed by one block for the file's header.
	makerBufferBytes = 256 << 10
	zeroChunkBytes   = makerBufferBytes - FileHeaderLen
	// growRetryDelay is how long the journal waits after it failed to create a file, usually for lack of space.
	growRetryDelay = 10 * time.Second
	// growThresholdDivisor sets when to add a file: when the space left for messages is less than
	// 1/growThresholdDivisor of the capacity. That never happens as long as trimming keeps up.
	growThresholdDivisor = 8
)

// fileMakerStep says which step of making a journal file comes next.
type fileMakerStep uint8

const (
	stepOpenFile fileMakerStep = iota
	stepAllocateFile
	stepZeroFile
	stepWriteHeader
	stepSyncFile
	stepRenameFile
	stepSyncDir
	stepFileReady

	stepCloseUnfinishedFile
	stepRemoveUnfinishedFile
	stepRemoveRenamedFile
	stepFileAbandoned
)

// fileMaker creates one journal file asynchronously, one operation at a time. It allocates the file, fills it with
// zeros, writes the header, flushes it, renames it and flushes the directory. A power cut can thus leave only a
// temporary file or a complete, unused one. The zeros are needed because a write to blocks that are merely allocated
// costs a commit of the file system's own journal.
type fileMaker struct {
	file        *File
	journalID   int
	tempPath    string
	slab        *ring.Slab
	op          ring.Op
	nextStep    fileMakerStep
	opInFlight  bool
	zeroedBytes int64
	// err is the first failure. The steps after it only clean up.
	err error
}

// newFileMaker returns a fileMaker for a file of size bytes, or nil if the pool has no memory.
func newFileMaker(opts *JournalOptions, number uint32, size int64) *fileMaker {
	slab := opts.Pool.Get(makerBufferBytes)
	if slab == nil {
		return nil
	}
	path := filepath.Join(opts.Dir, journalFileName(number))
	m := &fileMaker{
		file:      &File{path: path, Number: number, fd: -1, Size: size, Key: opts.Random()},
		journalID: opts.ID,
		tempPath:  path + format.TmpSuffix,
		slab:      slab,
	}
	clear(slab.Bytes()[:zeroChunkBytes])
	PutFileHeader(slab.Bytes()[zeroChunkBytes:makerBufferBytes], opts.ID, m.file)
	m.op.Done = m.onStepDone
	return m
}

// finished reports whether the file is ready or, if err is set, has been abandoned and cleaned up.
func (m *fileMaker) finished() bool {
	return m.nextStep == stepFileReady || m.nextStep == stepFileAbandoned
}

// step submits the next operation. It must not be called while m is busy, or after it has finished.
func (m *fileMaker) step(d diskio.Disk) {
	op := &m.op
	op.FD, op.Off, op.Size, op.Flags, op.Buf, op.Path, op.Path2 = m.file.fd, 0, 0, 0, nil, "", ""
	switch m.nextStep {
	case stepOpenFile:
		op.Kind, op.Path, op.Flags = ring.Open, m.tempPath, ring.Create|ring.Direct|ring.InPlace
	case stepAllocateFile:
		op.Kind, op.Size = ring.Allocate, m.file.Size
	case stepZeroFile:
		op.Kind, op.Off = ring.Write, m.zeroedBytes
		op.Buf = m.slab.Bytes()[:min(zeroChunkBytes, m.file.Size-m.zeroedBytes)]
	case stepWriteHeader:
		op.Kind, op.Buf = ring.Write, m.slab.Bytes()[zeroChunkBytes:makerBufferBytes]
	case stepSyncFile:
		op.Kind = ring.Sync
	case stepRenameFile:
		op.Kind, op.Path, op.Path2 = ring.Rename, m.tempPath, m.file.path
	case stepSyncDir:
		op.Kind, op.Path = ring.SyncDir, filepath.Dir(m.tempPath)
	case stepCloseUnfinishedFile:
		op.Kind = ring.Close
	case stepRemoveUnfinishedFile:
		op.Kind, op.Path = ring.Remove, m.tempPath
	case stepRemoveRenamedFile:
		op.Kind, op.Path = ring.Remove, m.file.path
	case stepFileReady, stepFileAbandoned:
		panic("wal: step of a journal file after its end")
	}
	m.opInFlight = true
	d.Submit(op)
}

// onStepDone is the completion callback of every step.
func (m *fileMaker) onStepDone(op *ring.Op) {
	m.opInFlight = false
	switch m.nextStep {
	case stepCloseUnfinishedFile, stepRemoveUnfinishedFile, stepRemoveRenamedFile:
		// Cleanup is best effort. The next start removes a leftover temporary file, and treats a renamed one as free.
		m.nextStep++
	case stepOpenFile:
		if op.Err == nil {
			m.file.fd = op.FD
		}
		m.advance(op.Err)
	case stepZeroFile:
		m.zeroedBytes += int64(len(op.Buf))
		if op.Err == nil && m.zeroedBytes < m.file.Size {
			return
		}
		m.advance(op.Err)
	case stepAllocateFile:
		if errors.Is(op.Err, errors.ErrUnsupported) {
			// Writing the zeros also allocates the blocks, though perhaps less contiguously.
			op.Err = nil
		}
		m.advance(op.Err)
	default:
		m.advance(op.Err)
	}
	if m.finished() {
		m.slab.Release()
		m.slab = nil
	}
}

func (m *fileMaker) advance(err error) {
	switch {
	case err == nil:
		m.nextStep++
	case m.file.fd < 0:
		m.err, m.nextStep = err, stepFileAbandoned
	default:
		m.err, m.nextStep = err, stepCloseUnfinishedFile
	}
}

// grower holds the state of adding a file in the background.
type grower struct {
	maker *fileMaker
	// nextZeroAt is when the next zeros may be written, and retryAt when another attempt may start.
	nextZeroAt, retryAt time.Duration
	// freeBytesAtStart is the space that was left for messages when the maker started, or 0 if a refused round needs
	// the file.
	freeBytesAtStart int64
	growthHeld       bool // see HoldGrowth
	pastUncommitted  bool // see GrowPastUncommitted
}

func (g *grower) busy() bool { return g.maker != nil && g.maker.opInFlight }

// HoldGrowth stops or resumes the creation of further files, so that a nearly full disk keeps its space for segments. A
// file is still created if a refused round could never be appended without it.
func (j *Journal) HoldGrowth(held bool) { j.grower.growthHeld = held }

// GrowPastUncommitted tells the journal that nothing more can commit until the round that it has just refused is
// written. It then adds a file, even beyond MaxFiles, unless trimming the committed rounds makes enough space.
func (j *Journal) GrowPastUncommitted() { j.grower.pastUncommitted = j.largestRefusedRoundBytes > 0 }

// stepGrow adds a file when the space for messages runs low, or when a round was refused that trimming cannot make
// space for.
func (j *Journal) stepGrow(now time.Duration) time.Duration {
	g := &j.grower
	if g.maker == nil {
		needsFile := j.refusedRoundNeedsFile()
		if !needsFile && (g.growthHeld || j.freeBytesForMessages() >= j.capacityBytes/growThresholdDivisor || j.fileCount() >= j.opts.MaxFiles) {
			return Never
		}
		if now < g.retryAt {
			return g.retryAt
		}
		// The refused round may be larger than the configured file size.
		size := max(j.opts.FileBytes, j.largestRefusedRoundBytes+FileHeaderLen)
		g.maker = newFileMaker(&j.opts, j.lastFileNumber+1, size)
		if g.maker == nil {
			g.retryAt = now + growRetryDelay
			return g.retryAt
		}
		g.nextZeroAt, g.freeBytesAtStart = now, j.freeBytesForMessages()
		if needsFile {
			g.freeBytesAtStart = 0 // publishers are waiting, so do not pace the zeroing
		}
	}
	m := g.maker
	switch {
	case m.opInFlight:
		return Never
	case m.finished():
		return j.finishGrowth(now)
	case m.nextStep == stepZeroFile && now < g.nextZeroAt && !j.growthLagging():
		return g.nextZeroAt
	}
	if m.nextStep == stepZeroFile {
		g.nextZeroAt = max(g.nextZeroAt, now) + time.Duration(zeroChunkBytes*int64(time.Second)/j.opts.ZeroBytesPerSec)
	}
	m.step(j.disk)
	return Never
}

// Growing reports whether a new file is being prepared. That makes progress only if Step is called on time.
func (j *Journal) Growing() bool { return j.grower.maker != nil }

// finishGrowth adds the new file to the free list, or schedules another attempt if its creation failed.
func (j *Journal) finishGrowth(now time.Duration) time.Duration {
	m := j.grower.maker
	j.grower.maker = nil
	if m.err != nil {
		j.grower.retryAt = now + growRetryDelay
		j.opts.Logger.Warn("cannot create another journal file; publishers may wait for checkpoints", logevent.JournalGrowFailed.Attr(),
			"journal", j.opts.ID, "path", m.file.path, "error", m.err, "retry_in", growRetryDelay)
		return j.grower.retryAt
	}
	j.registerFile(m.file)
	j.freeFiles = append(j.freeFiles, m.file)
	j.freeBytes += m.file.usableBytes()
	return Never
}

// registerFile adds f to the journal's capacity and to the list of all files.
func (j *Journal) registerFile(f *File) {
	j.capacityBytes += f.usableBytes()
	j.lastFileNumber = max(j.lastFileNumber, f.Number)
	f.nextOlderFile = j.newestFile.Load()
	j.newestFile.Store(f)
}

// fileCount returns how many files the journal has.
func (j *Journal) fileCount() int { return len(j.fullFiles) + 1 + len(j.freeFiles) }

// freeBytesForMessages returns how many bytes of rounds fit before messages are refused.
func (j *Journal) freeBytesForMessages() int64 {
	return j.freeBytes + j.currentFile.Size - j.writeOffset - j.capacityBytes/ledgerReserveDivisor
}

// SpaceForMessages returns how many bytes of rounds fit before messages are refused, if the journal grows as far as it
// may and is not trimmed.
func (j *Journal) SpaceForMessages() int64 {
	growth := int64(max(j.opts.MaxFiles-j.fileCount(), 0)) * j.opts.FileBytes
	if j.grower.growthHeld {
		growth = 0
	}
	return j.freeBytesForMessages() + growth - growth/ledgerReserveDivisor
}

// growthLagging reports whether messages use up space faster than the new file is zeroed. The file should be ready by
// the time half of the initial space is used. If it lags, zeroing runs unpaced: slow commits are better than refused
// ones.
func (j *Journal) growthLagging() bool {
	g := &j.grower
	used := g.freeBytesAtStart - j.freeBytesForMessages()
	return g.freeBytesAtStart <= 0 || 2*float64(used)*float64(g.maker.file.Size) > float64(g.maker.zeroedBytes)*float64(g.freeBytesAtStart)
}

// Step does the journal's background work: it writes the mark after 10 ms without a write, adds files when the space
// for messages runs low, and prepares and removes run files. now is the owner's monotonic clock. Step returns the time
// at which to call it again, or Never. It must also be called after every Poll that completed an operation.
func (j *Journal) Step(now time.Duration) (next time.Duration) {
	if j.err != nil {
		return Never
	}
	return min(j.stepMark(now), j.stepGrow(now), j.stepRunFiles(now))
}

// abandon cancels the creation of the file, so that the remaining steps only clean up. A complete file is kept.
func (m *fileMaker) abandon() {
	switch {
	case m.finished() || m.nextStep > stepFileReady:
	case m.file.fd < 0:
		m.err, m.nextStep = errClosed, stepFileAbandoned
		m.slab.Release()
		m.slab = nil
	default:
		m.err, m.nextStep = errClosed, stepCloseUnfinishedFile
	}
}

package image

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/internal/journal"
)

// startRound creates the journal if needed and appends a START round above the state's epoch, for the checkpoint
// table to refer to. It keeps the round of an earlier Commit if it can, because opening a journal reads its files, and
// the last Commit of a move runs while writes are paused.
func (s Shard) startRound(state *State) (point format.JournalPoint, err error) {
	if earlier := s.committedPoint(); earlier.Epoch > state.Epoch {
		earlier.Log = state.Log
		return earlier, nil
	}
	err = withDisk(func(disk diskio.Waiter, pool *ring.Pool) error {
		options := journal.JournalOptions{Dir: format.JournalPath(s.Dir, s.Journal), ID: s.Journal, FileBytes: state.JournalFileBytes, Pool: pool}
		j, _, err := journal.Recover(disk, options, journal.Replay{
			Above: func() format.Epoch { return state.Epoch },
			Round: func(r *journal.Round) error {
				if !r.Start {
					return errors.New("the journal holds a broker's records")
				}
				return nil
			},
		})
		if err != nil {
			return err
		}
		point = format.JournalPoint{Epoch: j.Epoch(), Round: j.Flushed(), Commit: j.Flushed(), Log: state.Log}
		return j.Close(disk)
	})
	if damage := (*format.CorruptionError)(nil); errors.As(err, &damage) {
		err = fmt.Errorf("%w; the journal of a restore holds no messages, so remove %s first", err,
			format.JournalPath(s.Dir, s.Journal))
	}
	return point, err
}

// committedPoint returns the START round of an earlier Commit, which was durable before its table was written. It
// returns zero if that table is missing, torn or a broker's, or if the journal is incomplete or damaged.
func (s Shard) committedPoint() format.JournalPoint {
	dir := os.DirFS(format.JournalPath(s.Dir, s.Journal))
	files, _ := fs.Glob(dir, "*"+journal.Suffix) // fails only for a malformed pattern
	_, markErr := fs.Stat(dir, journal.MarkName)
	slots, err := fs.ReadFile(dir, format.TableFile)
	if err != nil || markErr != nil || len(files) != journal.DefaultMinFiles {
		return format.JournalPoint{}
	}
	first, second := slots[:len(slots)/2], slots[len(slots)/2:]
	table, ok, _ := format.DecodeTable(first, s.Journal)
	if !ok || table.Generation != 1 || !bytes.Equal(first, second) {
		return format.JournalPoint{}
	}
	var rounds format.RoundNumber
	for _, name := range files {
		count, err := s.countStartRounds(dir, name)
		if err != nil {
			return format.JournalPoint{}
		}
		rounds += count
	}
	if rounds != table.Point.Round {
		return format.JournalPoint{}
	}
	return table.Point
}

// countStartRounds returns the number of intact START rounds at the beginning of a journal file. It fails if the file's
// header or size is wrong.
func (s Shard) countStartRounds(dir fs.FS, name string) (count format.RoundNumber, err error) {
	f, err := dir.Open(name)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return 0, err
	}
	block := make([]byte, ring.BlockSize)
	if _, err := io.ReadFull(f, block); err != nil {
		return 0, err
	}
	number, _ := journal.ParseFileName(name)
	header, err := journal.DecodeFileHeader(name, block, s.Journal, number)
	if err != nil {
		return 0, err
	}
	if header.Size != info.Size() {
		return 0, fmt.Errorf("%s has %d bytes instead of %d", name, info.Size(), header.Size)
	}
	for ; ; count++ {
		if _, err := io.ReadFull(f, block); err != nil || !s.isStartRound(block, header.Key) {
			return count, err
		}
	}
}

func (s Shard) isStartRound(block []byte, key uint64) bool {
	h, err := journal.PeekRoundHeader(block, s.Journal, key)
	if err != nil || !h.Start {
		return false
	}
	_, _, err = journal.DecodeRound(block, &h, key)
	return err == nil
}

package image

import (
	"bytes"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/internal/journal"
)

var partition = format.StreamID{Kind: format.Messages, Topic: 3, Partition: 1}

// records yields one record of the given value length for each sequence.
func records(valueLen int, sequences ...format.Sequence) Source {
	return func(each func([]byte) error) error {
		for _, s := range sequences {
			b := make([]byte, format.RecordSize(0, valueLen))
			format.PutRecord(b, &format.Record{Sequence: s, TimestampMs: 1000 + uint64(s), Value: make([]byte, valueLen)})
			if err := each(b); err != nil {
				return err
			}
		}
		return nil
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestWriteSegment_PadsAndIndexesTheFile(t *testing.T) {
	const fillsBlock = ring.BlockSize/2 - format.RecordHeaderLen
	for valueLen, blocks := range map[int]int64{1: 2, fillsBlock - 1: 3, fillsBlock: 2, 20 * ring.BlockSize: 42} {
		s := Shard{Dir: t.TempDir()}
		got, err := s.WriteSegment(partition, 7, records(valueLen, 7, 8))
		check(t, err)
		if want := (Segment{Base: 7, Next: 9, Size: blocks * ring.BlockSize, LastMs: 1008}); got != want {
			t.Errorf("values of %d bytes: got %+v, want %+v", valueLen, got, want)
		}
		path, indexPath := s.SegmentFiles(partition, 7)
		content, err := os.ReadFile(path)
		check(t, err)
		if h, err := format.DecodeSegmentHeader(content, format.Messages); err != nil || h.CreatedMs != 1007 || int64(len(content)) != got.Size {
			t.Errorf("got %d bytes with the header %+v, %v", len(content), h, err)
		}
		encoded, err := os.ReadFile(indexPath)
		check(t, err)
		index, err := format.DecodeIndex(encoded, partition, 7)
		check(t, err)
		if e, ok := index.Find(7); !ok || e.Offset != format.SegmentHeaderLen || index.Covered != got.Size {
			t.Errorf("got the index %+v", index)
		}
	}
}

func TestWriteSegment_RefusesBadRecords(t *testing.T) {
	for want, source := range map[string]Source{
		"got sequence 9, expected 8": records(1, 7, 9),
		"at least one record":        records(1),
		"is malformed":               func(each func([]byte) error) error { return each(bytes.Repeat([]byte{0}, 80)) },
	} {
		if _, err := (Shard{Dir: t.TempDir()}).WriteSegment(partition, 7, source); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestFingerprint_ChangesWhenTheJournalIsOpened(t *testing.T) {
	s, state := Shard{Dir: t.TempDir()}, State{Epoch: 5, JournalFileBytes: 2 << 20}
	check(t, commit(s, &state))
	before, err := s.Fingerprint()
	check(t, err)
	check(t, withDisk(func(disk diskio.Waiter, pool *ring.Pool) error {
		options := journal.JournalOptions{Dir: format.JournalPath(s.Dir, 0), Pool: pool, Logger: slog.New(slog.DiscardHandler)}
		j, _, err := journal.Recover(disk, options, journal.Replay{From: 1})
		if err != nil {
			return err
		}
		if j.Epoch() <= state.Epoch {
			t.Errorf("the first start has epoch %d, want more than %d", j.Epoch(), state.Epoch)
		}
		return j.Close(disk)
	}))
	if after, err := s.Fingerprint(); err != nil || after == before {
		t.Errorf("got the fingerprint %x, %v; it was %x", after, err, before)
	}
}

func TestCommit_OpensTheJournalAgainOnlyIfItMust(t *testing.T) {
	s, state := Shard{Dir: t.TempDir()}, State{Epoch: 5, JournalFileBytes: 2 << 20}
	wantOpened := func(when string, want bool) {
		before, err := s.Fingerprint()
		check(t, err)
		check(t, commit(s, &state))
		after, err := s.Fingerprint()
		check(t, err)
		if point := s.committedPoint(); (after != before) != want || point.Epoch <= state.Epoch || point.Log != state.Log {
			t.Errorf("%s: opened is %t, want %t; the table has %+v", when, after != before, want, point)
		}
	}
	wantOpened("at first", true)
	state.Log = format.LogPoint{Epoch: state.Epoch, Index: 1}
	wantOpened("in the same epoch", false)
	state.Epoch = s.committedPoint().Epoch
	wantOpened("in a later epoch", true)
	check(t, os.Truncate(filepath.Join(format.JournalPath(s.Dir, 0), format.TableFile), 100))
	wantOpened("with a torn table", true)
}

func TestCommit_ReportsADamagedJournalOfAnEarlierCommit(t *testing.T) {
	flipAt := func(offset int) func(string) error {
		return func(path string) error {
			b, err := os.ReadFile(path)
			check(t, err)
			b[offset] ^= 1
			return os.WriteFile(path, b, 0o600)
		}
	}
	for name, damage := range map[string]func(path string) error{
		"truncated": func(path string) error { return os.Truncate(path, 1<<20) },
		"removed":   os.Remove,
		"header":    flipAt(20),
		"round":     flipAt(4096 + 20),
	} {
		s, state := Shard{Dir: t.TempDir()}, State{Epoch: 5, JournalFileBytes: 2 << 20}
		check(t, commit(s, &state))
		dir := format.JournalPath(s.Dir, 0)
		check(t, damage(filepath.Join(dir, "journal-000001.mmj")))
		if err := commit(s, &state); err == nil || !strings.Contains(err.Error(), "remove "+dir) {
			t.Errorf("%s: got %v", name, err)
		}
		check(t, os.RemoveAll(dir))
		check(t, commit(s, &state))
	}
}

func commit(s Shard, state *State) error {
	j, err := s.StartJournal(state)
	if err != nil {
		return err
	}
	return j.Commit(state)
}

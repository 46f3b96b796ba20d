package journal

import (
	"errors"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/internal/waltest"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

// pair returns a message and a ledger record of size bytes each.
func pair(seq format.Sequence, size int) []Append {
	return []Append{
		{testStreams[0], testRecord(testStreams[0], seq, size)},
		{testStreams[2], testRecord(testStreams[2], seq, size)},
	}
}

func TestAppendAll_NeverSplitsAList(t *testing.T) {
	pool, d := waltest.Pool(t), simdisk.New(simdisk.Options{})
	opts := smallJournal(pool)
	opts.FileBytes = 256 << 10
	j, _, _ := openJournal(t, d, opts, 0)
	w := newWriter(t, d, j)
	// Half of the third pair would fit the first round, and the fourth pair exceeds a round by itself.
	for i, size := range []int{3000, 3000, 3000, 12000} {
		list := pair(format.Sequence(i+1), size)
		records, bytes := j.Gathered()
		err := j.AppendAll(list, false)
		if errors.Is(err, format.ErrRoundFull) {
			if r, b := j.Gathered(); r != records || b != bytes {
				t.Fatalf("pair %d: the refusal left %d records in the round, want %d", i+1, r, records)
			}
			w.round(0)
			err = j.AppendAll(list, false)
		}
		if err != nil {
			t.Fatalf("pair %d: %v", i+1, err)
		}
	}
	w.round(0)
	w.close()
	j, _, recovered := openJournal(t, d.Crash(nil), opts, 0)
	defer j.releaseMemory()
	var rounds []format.RoundNumber
	for _, r := range recovered {
		rounds = append(rounds, r.round)
	}
	if want := []format.RoundNumber{2, 2, 2, 2, 3, 3, 4, 4}; !slices.Equal(rounds, want) {
		t.Fatalf("the records are in rounds %v, want %v", rounds, want)
	}
}

func TestCheckSpaceFor_PredictsAppendAll(t *testing.T) {
	pool, d := waltest.Pool(t), simdisk.New(simdisk.Options{})
	opts := smallJournal(pool)
	opts.FileBytes = 256 << 10
	j, _, _ := openJournal(t, d, opts, 0)
	w := newWriter(t, d, j)
	defer w.close()
	seq := format.Sequence(1)
	for _, c := range []struct {
		size int
		want error
	}{{12000, nil}, {3000, nil}, {12000, format.ErrRoundFull}, {200 << 10, format.ErrJournalFull}} {
		list := pair(seq, c.size)
		recordBytes := 0
		for _, a := range list {
			recordBytes += format.RecordSize(len(a.Record.Key), len(a.Record.Value))
		}
		predicted, got := j.CheckSpaceFor(len(list), recordBytes), j.AppendAll(list, false)
		if !errors.Is(predicted, c.want) || !errors.Is(got, c.want) {
			t.Fatalf("%d bytes: predicted %v and got %v, want %v", c.size, predicted, got, c.want)
		}
		if got == nil {
			seq++
		}
		if c.size == 12000 {
			w.round(0)
		}
	}
}

func TestAppendAll_UsesTheReserveOnlyIfAsked(t *testing.T) {
	d := simdisk.New(simdisk.Options{})
	j, _, _ := openJournal(t, d, smallJournal(waltest.Pool(t)), 0)
	w := newWriter(t, d, j)
	defer w.close()
	for seq := format.Sequence(1); ; seq++ {
		list := pair(seq, 100)[1:]
		err := j.AppendAll(list, false)
		if errors.Is(err, format.ErrJournalFull) {
			if err := j.AppendAll(list, true); err != nil {
				t.Fatalf("with the reserve: %v", err)
			}
			w.round(0)
			return
		}
		if err != nil {
			t.Fatal(err)
		}
		w.round(0)
	}
}

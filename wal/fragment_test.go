package wal

import (
	"bytes"
	"testing"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

const largeValue = 200_000

// largeCopy is one node's copy of a partition with large records, each after a small one.
type largeCopy struct {
	*node
	// record is the large record with the sequence seq, which lies at the offset at.
	record []byte
	seq    Sequence
	at     int
}

// newLargeCopy pads the segment after every so many records, so that copies differ in where their blocks begin.
func newLargeCopy(t *testing.T, batches bool, padEvery int) largeCopy {
	o := smallStore(ring.NewPool(256 << 20))
	o.Journal.FileBytes, o.Journal.MaxRoundBytes, o.Store.SegmentMaxBytes = 2<<20, 1<<20, 8<<20
	c := largeCopy{node: openNode(t, simdisk.New(simdisk.Options{}), o)}
	c.batches = batches
	for i := range 8 {
		c.edit = nil
		if i == 3 {
			c.edit = func(r *Record) { c.record, c.seq = encodeRecord(*r), r.Sequence }
		}
		c.publish([]int{300, largeValue}[i%2], p0)
		if (i+1)%padEvery == 0 {
			c.sweep()
		}
	}
	c.sweep()
	t.Cleanup(c.close)
	c.at = bytes.Index(c.d.ReadFile(segmentPath(p0, 1)), c.record)
	return c
}

// overwrite changes the segment at an offset from the start of the record.
func (c largeCopy) overwrite(off int, b []byte) {
	file := c.d.ReadFile(segmentPath(p0, 1))
	copy(file[c.at+off:], b)
	c.d.WriteFile(segmentPath(p0, 1), file)
}

// fragment returns the copy's fragment as another node receives it.
func (c largeCopy) fragment() (f *Fragment) {
	c.s.ReadFragment(p0, c.seq, func(read *Fragment) { f = read })
	c.settle()
	if f == nil {
		c.t.Fatal("no fragment")
	}
	f, err := DecodeFragment(c.seq, f.Encode())
	if err != nil {
		c.t.Fatal(err)
	}
	return f
}

func TestFragment_TwoDamagedCopiesMakeARecord(t *testing.T) {
	const (
		previous, start, middle = -330, 100, largeValue / 2
		end, next               = largeValue - 100, largeValue + 200
	)
	for name, d := range map[string]struct {
		a, b          []int
		alone, joined bool
	}{
		"the next record":                {a: []int{next}, b: []int{start}, alone: true, joined: true},
		"the neighbors":                  {a: []int{previous}, b: []int{end}, joined: true},
		"different blocks":               {a: []int{start, end}, b: []int{middle}, joined: true},
		"the same block":                 {a: []int{middle}, b: []int{middle}},
		"the checksum's block, on both":  {a: []int{previous}, b: []int{previous}},
		"the previous header, and later": {a: []int{previous - 27, end}, b: []int{middle}, joined: true},
	} {
		for _, batches := range []bool{false, true} {
			t.Run(name, func(t *testing.T) {
				a, b := newLargeCopy(t, batches, 100), newLargeCopy(t, batches, 2)
				for c, offsets := range map[*largeCopy][]int{&a: d.a, &b: d.b} {
					for _, off := range offsets {
						c.overwrite(off, []byte("damaged"))
					}
				}
				fa, fb := a.fragment(), b.fragment()
				for i, got := range [][]byte{fa.Record(), fa.Combine(fb).Record(), fb.Combine(fa).Record()} {
					if want := (i == 0 && d.alone) || (i > 0 && d.joined); (got != nil) != want {
						t.Errorf("result %d has %d bytes, want a record: %v", i, len(got), want)
					}
					if got != nil && !bytes.Equal(got, a.record) {
						t.Errorf("result %d is another record", i)
					}
				}
			})
		}
	}
}

// A disk has written the start of another partition's record here. That record differs only in its first block.
func TestFragment_AMisplacedRecordIsNotAccepted(t *testing.T) {
	c := newLargeCopy(t, false, 100)
	other := testRecord(p0, c.seq, largeValue)
	other.Key = []byte("x")
	c.overwrite(0, encodeRecord(other))
	if c.fragment().Record() != nil {
		t.Error("the record was accepted on its own checksum")
	}
}

func FuzzDecodeFragment(f *testing.F) {
	record := encodeRecord(testRecord(p0, 1, 10))
	f.Add((&Fragment{data: record, intact: []byteRange{{0, 9}, {20, len(record)}}}).Encode())
	f.Add((&Fragment{data: record, intact: []byteRange{{5, len(record) + 1}}}).Encode())
	f.Add([]byte{0xFF, 0xFF, 0xFF, 0xFF, format.RecordHeaderLen})
	f.Fuzz(func(t *testing.T, b []byte) {
		got, err := DecodeFragment(1, b)
		if err == nil && !bytes.Equal(got.Combine(got).Encode(), b) {
			t.Error("the fragment has changed")
		}
	})
}

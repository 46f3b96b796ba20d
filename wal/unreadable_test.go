package wal

import (
	"errors"
	"path"
	"syscall"
	"testing"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

// A sector that a disk doesn't return is like one that it returns with something else in it, where others have what was
// there. A disk that returns nothing is no damage, however often it is asked, and neither is a read that fails once.
func TestRead_AnUnreadableSectorIsDamageWhereOthersHaveACopy(t *testing.T) {
	const last = 1 << 40
	for _, c := range []struct {
		name       string
		replicated bool
		fault      simdisk.Fault
		damage     bool
	}{
		{"a sector, of a node on its own", false, simdisk.Fault{At: 100_000, End: 100_001, Err: syscall.EIO}, false},
		{"a sector", true, simdisk.Fault{At: 100_000, End: 100_001, Err: syscall.EIO}, true},
		{"a sector, read past the page cache", true, simdisk.Fault{At: 100_000, End: 100_001, Err: syscall.ENODATA}, true},
		{"the first sector", true, simdisk.Fault{End: 1, Err: syscall.EIO}, true},
		{"the whole disk", true, simdisk.Fault{End: last, Err: syscall.EIO}, false},
		{"a sector, once", true, simdisk.Fault{At: 100_000, End: 100_001, Count: 1, Err: syscall.EIO}, false},
		{"another error", true, simdisk.Fault{At: 100_000, End: 100_001, Err: syscall.EAGAIN}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			n, _ := scrubbed(t, nil)
			n.s.hasPeers = c.replicated
			var reports []QuarantineReport
			n.s.OnQuarantine(func(r QuarantineReport) { reports = append(reports, r) })
			want := len(n.acked[p0])
			c.fault.Kind, c.fault.Path = ring.Read, segmentPath(p0, 1)
			away := n.d.Inject(c.fault)
			for range 5 {
				got, err := n.readAll(p0, 1, 0)
				switch {
				case c.fault.Count > 0 && err == nil && len(got) == want:
				case err == nil:
					t.Errorf("%d of %d records were read, and no error", len(got), want)
				case !errors.Is(err, c.fault.Err):
					t.Errorf("the error doesn't say why: %v", err)
				}
			}
			away()
			_, err := n.readAll(p0, 1, 0)
			if c.damage != errors.Is(err, ErrCorrupt) || c.damage != (len(reports) == 1) {
				t.Errorf("afterwards: %v; reports: %+v", err, reports)
			}
			if got, err := n.readAll(p1, 1, 0); err != nil || len(got) != len(n.acked[p1]) {
				t.Errorf("the other partition: %d records, %v", len(got), err)
			}
			n.close()
		})
	}
}

// Several groups read a place that can't be read, each from a sequence of its own, or fail all at once when a disk is
// away for a moment.
func TestRead_ReadersOfAnUnreadableSectorDoNotConfuseOneAnother(t *testing.T) {
	for _, away := range []bool{false, true} {
		n, _ := scrubbed(t, nil)
		n.s.hasPeers = true
		fault := simdisk.Fault{Kind: ring.Read, Path: segmentPath(p0, 1), At: 150_000, End: 150_001, Err: syscall.EIO}
		if away {
			fault.Count = 2
		}
		n.d.Inject(fault)
		for range 3 {
			var reads [2]ReadRequest
			done := 0
			for i, from := range []Sequence{1, 50} {
				if away {
					from = 1
				}
				reads[i] = ReadRequest{Stream: p0, From: from, Done: func(req *ReadRequest) {
					if req.Chunk != nil {
						req.Chunk.Release()
					}
					done++
				}}
				n.s.Read(&reads[i])
			}
			for done < 2 {
				n.step()
			}
		}
		_, err := n.readAll(p0, 1, 0)
		if !away { // those who came before may have been content with what lies before the place
			_, err = n.readAll(p0, 1, 0)
		}
		if errors.Is(err, ErrCorrupt) == away {
			t.Errorf("the disk was away for a moment: %t; then: %v", away, err)
		}
		n.close()
	}
}

// What lies before a sector that can't be read is delivered, though a larger stretch is read at once.
func TestRead_RecordsBeforeAnUnreadableSectorAreServed(t *testing.T) {
	n, _ := scrubbed(t, nil)
	n.d.Inject(simdisk.Fault{Kind: ring.Read, Path: segmentPath(p0, 1), At: 150_000, End: 150_001, Err: syscall.EIO})
	read := func(from Sequence) (count int, err error) {
		done := false
		req := ReadRequest{Stream: p0, From: from, MaxBytes: 1 << 20, Done: func(req *ReadRequest) {
			if err = req.Err; req.Chunk != nil {
				count = req.Chunk.Count
				req.Chunk.Release()
			}
			done = true
		}}
		for n.s.Read(&req); !done; {
			n.step()
		}
		return count, err
	}
	next, err := Sequence(1), error(nil)
	for err == nil {
		var got int
		got, err = read(next)
		next += Sequence(got)
	}
	if !errors.Is(err, syscall.EIO) || next < 10 {
		t.Errorf("%d records were served, then: %v", next-1, err)
	}
	n.close()
}

// A disk, or the page cache, that is wrong once costs nothing.
func TestRead_WrongBytesAreReadAgainBeforeTheyCountAsDamage(t *testing.T) {
	n, _ := scrubbed(t, nil)
	var reports []QuarantineReport
	n.s.OnQuarantine(func(r QuarantineReport) { reports = append(reports, r) })
	n.d.Inject(simdisk.Fault{Kind: ring.Read, Path: segmentPath(p0, 1), Count: 1, Misdirect: 64 << 10})
	if got, err := n.readAll(p0, 1, 0); err != nil || len(got) != len(n.acked[p0]) || len(reports) > 0 {
		t.Errorf("%d of %d records, %v; reports %+v", len(got), len(n.acked[p0]), err, reports)
	}
	n.close()
}

// A report that a bit has flipped in still says what isn't served: a node must not lead without its metadata.
func TestDecodeReport_ADamagedOneIsAboutTheSame(t *testing.T) {
	r := newReport(StreamID{Kind: Metadata}, errors.New("torn"), 1)
	text := r.encode()
	for i := range text {
		text[i] ^= 0x80
		if got := decodeReport("report.json", r.Stream, text); got.Stream != r.Stream || got.Report != "report.json" {
			t.Fatalf("with byte %d damaged: %+v", i, got)
		}
		text[i] ^= 0x80
	}
}

func TestOpen_AFailedStatOfALogIsNotAnIncompleteWrite(t *testing.T) {
	n, o := recycled(t) // without a checkpoint, a file's size says where the log ends
	first := segmentPath(le, 1)
	n.d.Inject(simdisk.Fault{Kind: ring.Stat, Path: path.Dir(first) + "/*" + path.Ext(first), Err: syscall.EIO})
	if _, err := tryNode(t, n.d, o); !errors.Is(err, syscall.EIO) {
		t.Errorf("recovery returned %v, want the I/O error", err)
	}
}

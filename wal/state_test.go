package wal

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/internal/waltest"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

const testStatePath = testDataDir + "/" + format.ReplicaStateFile

var frozenReplicaState = ReplicaState{
	Cluster: [16]byte{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16}, Node: 0x0102, Logs: 0x0304,
	Promised: 0x05060708, Candidate: 0x090a, Forming: true, Suspect: true,
}

var frozenCatchupState = CatchupState{
	Leader: 0x0102, Epoch: 3, From: LogPoint{Epoch: 4, Index: 5}, Target: LogPoint{Epoch: 6, Index: 7}, BegunMs: 8, Streams: 9,
	StreamsDone: 10, Records: 11, Bytes: 12, Metadata: true, Windows: true,
}

// TestState_BytesNeverChange holds both slot files against bytes that were frozen when the formats were.
func TestState_BytesNeverChange(t *testing.T) {
	var replica, catchup [format.StateUsed]byte
	format.EncodeReplicaState(frozenReplicaState, &replica)
	format.ReplicaFormat.Seal(replica[:], 17)
	format.EncodeCatchupState(frozenCatchupState, &catchup)
	format.CatchupFormat.Seal(catchup[:], 18)
	for name, c := range map[string]struct {
		got  []byte
		want string
	}{
		"MMRS": {replica[:], "4d4d5253010501020000000000000011" + "0102030405060708090a0b0c0d0e0f10" + "05060708090a0304" +
			strings.Repeat("00", 80) + "0ec5c3e398cace10"},
		"MMCUP": {catchup[:], "4d4d43555001050000000000000000120102000000000003" + "0000000400000000" + "0000000000000005" +
			"0000000600000000" + "0000000000000007" + "0000000000000008" + "000000090000000a" + "000000000000000b" +
			"000000000000000c" + strings.Repeat("00", 32) + "13c94fb60e950ca1"},
	} {
		if got := hex.EncodeToString(c.got); got != c.want {
			t.Errorf("%s is\n%s, frozen\n%s", name, got, c.want)
		}
	}
	if s, err := format.DecodeReplicaState(replica[:]); err != nil || s != frozenReplicaState {
		t.Errorf("%+v, %v", s, err)
	}
	if s, err := format.DecodeCatchupState(catchup[:]); err != nil || s != frozenCatchupState {
		t.Errorf("%+v, %v", s, err)
	}
}

func openState(t testing.TB, d *simdisk.Disk, pool *ring.Pool) *ReplicaFile {
	t.Helper()
	f, err := OpenReplicaFile(d, pool, testDataDir, 3)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// TestReplicaFile_SurvivesPowerCutsAtEveryStep makes the file and saves states, some while another is on its way, and
// recovers from every disk that a power cut may leave at any moment: never anything older than what was acknowledged,
// never anything that wasn't asked for.
func TestReplicaFile_SurvivesPowerCutsAtEveryStep(t *testing.T) {
	pool := waltest.Pool(t)
	d := simdisk.New(simdisk.Options{})
	asked, acked, cuts := Epoch(0), Epoch(0), 0
	check := func(left *simdisk.Disk, what string) {
		t.Helper()
		cuts++
		f := openState(t, left, pool)
		if got := f.State().Promised; got < acked || got > asked {
			t.Fatalf("%s: promised is %d, acknowledged was %d, asked for %d", what, got, acked, asked)
		}
		// What is read once stays, whatever is lost after that.
		again := openState(t, left.Crash(nil), pool)
		if again.State() != f.State() {
			t.Fatalf("%s: cut again it is %+v, was %+v", what, again.State(), f.State())
		}
		// A save right after the recovery may be cut short, too.
		next := f.State()
		next.Promised += 1000
		f.Save(next, nil)
		next.Node = 3
		torn := openState(t, left.Crash(func(int, simdisk.Item) simdisk.Fate { return simdisk.Torn }), pool)
		if got := torn.State().Promised; got != f.State().Promised && got != f.State().Promised-1000 {
			t.Fatalf("%s: behind a torn save it is %d", what, got)
		}
		for !f.Idle() {
			if err := left.WaitOne(); err != nil {
				t.Fatal(err)
			}
		}
		// One that was acknowledged is there, also where the start before was killed before the name was durable.
		last := openState(t, left.Crash(nil), pool)
		if last.State() != next {
			t.Fatalf("%s: what was saved after it is %+v, not %+v", what, last.State(), next)
		}
		for _, file := range []*ReplicaFile{f, again, torn, last} {
			if err := file.Close(file.f.Disk.(*simdisk.Disk)); err != nil {
				t.Fatal(err)
			}
		}
	}
	steps := 0
	d.OnStep(func(*ring.Op) {
		steps++
		for left := range d.PowerCuts(10, 0, 0) {
			check(left, fmt.Sprintf("step %d", steps))
		}
		check(d.Crash(func(int, simdisk.Item) simdisk.Fate { return simdisk.Torn }), fmt.Sprintf("step %d, torn", steps))
		check(d.Clone(), fmt.Sprintf("step %d, killed", steps))
	})
	for range 2 {
		f := openState(t, d, pool)
		for round := range 6 {
			for range round%3 + 1 {
				asked++
				promised := asked
				s := f.State()
				s.Promised = promised
				f.Save(s, func(err error) {
					if err != nil {
						t.Fatal(err)
					}
					acked = max(acked, promised)
				})
			}
			for !f.Idle() {
				if err := d.WaitOne(); err != nil {
					t.Fatal(err)
				}
			}
			if acked != asked {
				t.Fatalf("asked for %d, acknowledged %d", asked, acked)
			}
		}
		if err := f.Close(d); err != nil {
			t.Fatal(err)
		}
	}
	t.Logf("%d steps, %d power cuts", steps, cuts)
}

// TestReplicaFile_EitherSlotIsEnough damages one slot at a time: what was acknowledged is in the other one.
func TestReplicaFile_EitherSlotIsEnough(t *testing.T) {
	pool := waltest.Pool(t)
	d := simdisk.New(simdisk.Options{})
	f := openState(t, d, pool)
	want := frozenReplicaState
	want.Node = 3
	if err := f.SaveWait(d, want); err != nil {
		t.Fatal(err)
	}
	if err := f.Close(d); err != nil {
		t.Fatal(err)
	}
	for slot := range int64(format.StateSlots) {
		for _, at := range []int64{0, 4, 5, 8, 33, 119, 127, 128, format.StateSlotLen - 1} {
			left := d.Clone()
			left.Damage(testStatePath, slot*format.StateSlotLen+at, 0x41)
			f := openState(t, left, pool)
			if f.State() != want {
				t.Errorf("slot %d damaged at %d: %+v", slot, at, f.State())
			}
			if err := f.Close(left); err != nil {
				t.Fatal(err)
			}
			if !bytes.Equal(left.ReadFile(testStatePath), d.ReadFile(testStatePath)) {
				t.Errorf("slot %d damaged at %d: it was not written again", slot, at)
			}
			left.Damage(testStatePath, 20, 1)
			left.Damage(testStatePath, format.StateSlotLen+20, 1)
			if _, err := OpenReplicaFile(left, pool, testDataDir, 3); !errors.Is(err, ErrCorrupt) || !errors.Is(err, errStateLost) {
				t.Errorf("both slots damaged: %v", err)
			}
		}
	}
}

// TestReplicaFile_ALyingReadTakesNothingBack has one read return what the disk held earlier, or nothing: what this node
// has promised counts.
func TestReplicaFile_ALyingReadTakesNothingBack(t *testing.T) {
	pool := waltest.Pool(t)
	d := simdisk.New(simdisk.Options{})
	f := openState(t, d, pool)
	early := d.Clone()
	want := frozenReplicaState
	want.Node = 3
	if err := f.SaveWait(d, want); err != nil {
		t.Fatal(err)
	}
	if err := f.Close(d); err != nil {
		t.Fatal(err)
	}
	for skip := range format.StateSlots {
		for name, fault := range map[string]simdisk.Fault{
			"older content":     {Stale: early},
			"the other's place": {Misdirect: int64(1-2*skip) * format.StateSlotLen},
			"nothing":           {Mutate: func(_ int64, b []byte) { clear(b) }},
		} {
			fault.Kind, fault.Path, fault.Skip, fault.Count = ring.Read, "*.mmrs", skip, 1
			left := d.Clone()
			left.Inject(fault)
			f := openState(t, left, pool)
			if f.State() != want {
				t.Errorf("read %d returns %s: %+v", skip, name, f.State())
			}
			if err := f.Close(left); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func TestReplicaFile_RefusesWhatIsNotItsOwn(t *testing.T) {
	pool := waltest.Pool(t)
	d := simdisk.New(simdisk.Options{})
	f := openState(t, d, pool)
	if err := f.Close(d); err != nil {
		t.Fatal(err)
	}
	var other *OtherNodeError
	if _, err := OpenReplicaFile(d, pool, testDataDir, 4); !errors.As(err, &other) || other.Node != 3 || !strings.Contains(err.Error(), format.ReplicaStateFile) {
		t.Errorf("as another node: %v", err)
	}
	b := d.ReadFile(testStatePath)
	newer := format.StateFormat{Magic: format.ReplicaFormat.Magic, Version: format.ReplicaFormat.Version + 1}
	for i := range format.StateSlots {
		b[i*format.StateSlotLen+len(newer.Magic)] = newer.Version
		newer.Seal(b[i*format.StateSlotLen:][:format.StateUsed], 9)
	}
	d.WriteFile(testStatePath, b)
	var version *VersionError
	if _, err := OpenReplicaFile(d, pool, testDataDir, 3); !errors.As(err, &version) || version.Path != testStatePath {
		t.Errorf("of a newer version: %v", err)
	}
}

// TestReplicaFile_AFailureIsFinal makes a write fail: everyone who waits hears of it and nothing is written after it.
func TestReplicaFile_AFailureIsFinal(t *testing.T) {
	pool := waltest.Pool(t)
	for slot := range format.StateSlots {
		d := simdisk.New(simdisk.Options{})
		f := openState(t, d, pool)
		d.Inject(simdisk.Fault{Kind: ring.WriteSync, Skip: slot, Count: 1, Err: syscall.EIO})
		var heard []error
		for i := range 3 {
			f.Save(ReplicaState{Promised: Epoch(i + 1)}, func(err error) { heard = append(heard, err) })
		}
		d.Poll()
		f.Save(ReplicaState{Promised: 9}, func(err error) { heard = append(heard, err) })
		if len(heard) != 4 || slices.ContainsFunc(heard, func(err error) bool { return !errors.Is(err, format.ErrFailed) }) || f.Err() == nil {
			t.Errorf("slot %d: heard %v", slot, heard)
		}
		if err := f.Close(d); !errors.Is(err, format.ErrFailed) {
			t.Errorf("close: %v", err)
		}
		again := openState(t, d, pool)
		if got := again.State().Promised; got > 1 {
			t.Errorf("slot %d: promised is %d", slot, got)
		}
		if err := again.Close(d); err != nil {
			t.Error(err)
		}
	}
}

func TestCatchupFile_IsRecreatedIfCorrupt(t *testing.T) {
	pool := waltest.Pool(t)
	d := simdisk.New(simdisk.Options{})
	if err := diskio.MakeDir(diskio.NewBlocking(d), testJournalDir); err != nil {
		t.Fatal(err)
	}
	open := func() *CatchupFile {
		t.Helper()
		c, err := OpenCatchupFile(d, pool, testDataDir, 0)
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	c := open()
	if c.State() != (CatchupState{}) {
		t.Errorf("a new one: %+v", c.State())
	}
	c.Save(frozenCatchupState, nil)
	d.Poll()
	if err := c.Close(d); err != nil {
		t.Fatal(err)
	}
	c = open()
	if c.State() != frozenCatchupState || !c.Idle() || c.Err() != nil {
		t.Errorf("opened again: %+v", c.State())
	}
	if err := c.Close(d); err != nil {
		t.Fatal(err)
	}
	path := testJournalDir + "/" + format.CatchupFile
	for slot := range int64(format.StateSlots) {
		d.Damage(path, slot*format.StateSlotLen+30, 1)
	}
	damaged := d.Clone()
	if _, found, err := ReadCatchupState(d, pool, testDataDir, 0); !found || !errors.Is(err, ErrCorrupt) || !d.Equal(damaged) {
		t.Errorf("reading a damaged one: found %v, %v", found, err)
	}
	full := d.Inject(simdisk.Fault{Kind: ring.Write, Err: syscall.ENOSPC})
	if _, err := OpenCatchupFile(d, pool, testDataDir, 0); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("a damaged one without space for another: %v", err)
	}
	full()
	if _, found, err := ReadCatchupState(d, pool, testDataDir, 0); !found || !errors.Is(err, ErrCorrupt) {
		t.Errorf("the damaged one is gone before there is another: found %v, %v", found, err)
	}
	c = open()
	if c.State() != (CatchupState{}) {
		t.Errorf("damaged: %+v", c.State())
	}
	if err := c.Close(d); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := RemoveCatchupFile(d, testDataDir, 0); err != nil {
			t.Fatal(err)
		}
	}
	if d.ReadFile(path) != nil {
		t.Error("it is still there")
	}
}

func FuzzDecodeStates(f *testing.F) {
	var b [format.StateUsed]byte
	format.EncodeReplicaState(frozenReplicaState, &b)
	f.Add(slices.Clone(b[:]))
	format.EncodeCatchupState(frozenCatchupState, &b)
	f.Add(slices.Clone(b[:]))
	f.Fuzz(func(t *testing.T, in []byte) {
		if len(in) != format.StateUsed {
			return
		}
		var again [format.StateUsed]byte
		same := func(layout format.StateFormat) {
			b := slices.Clone(in)
			b[len(layout.Magic)] = again[len(layout.Magic)] // the slot file checks the version before these decoders run
			layout.Seal(b, 5)
			layout.Seal(again[:], 5)
			if !bytes.Equal(again[:], b) {
				t.Error("decoded and encoded again it differs")
			}
		}
		if s, err := format.DecodeReplicaState(in); err == nil {
			format.EncodeReplicaState(s, &again)
			same(format.ReplicaFormat)
		}
		if s, err := format.DecodeCatchupState(in); err == nil {
			format.EncodeCatchupState(s, &again)
			same(format.CatchupFormat)
		}
	})
}

// A directory whose state file can't be read may belong to a cluster, which counts on what it says.
func TestInCluster(t *testing.T) {
	slot := func(s ReplicaState) []byte {
		var b [format.StateUsed]byte
		format.EncodeReplicaState(s, &b)
		format.ReplicaFormat.Seal(b[:], 1)
		return append(b[:], make([]byte, format.StateSlotLen-format.StateUsed)...)
	}
	none, formed := slot(ReplicaState{Node: 1}), slot(ReplicaState{Node: 1, Cluster: [16]byte{15: 1}})
	garbage := make([]byte, format.StateSlotLen)
	for _, c := range []struct {
		what    string
		content []byte
		want    bool
	}{
		{"never in a cluster", slices.Concat(none, none), false},
		{"never in a cluster, a torn slot", slices.Concat(garbage, none), false},
		{"in a cluster", slices.Concat(formed, formed), true},
		{"since a moment", slices.Concat(none, formed), true},
		{"damaged", slices.Concat(garbage, garbage), true},
		{"cut", none[:100], true},
	} {
		if got := InCluster(c.content); got != c.want {
			t.Errorf("%s: %v", c.what, got)
		}
	}
}

package kafkatxn

import (
	"bytes"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
)

// frozenRecord is stored data. Never regenerate it.
const frozenRecord = "01 0102030405060708 0009 1112131415161718 0008 0000ea60 0000018000000001 0000000000000005 01 01" +
	"00000003 616e6e 00000001 6b 00000002 7631"

// frozenRecordV2 is stored data too.
const frozenRecordV2 = "02 0102030405060708 0009 1112131415161718 0008 0000ea60 0000018000000001 0000000000000005" +
	"01 03 00000003 616e6e 00000001 6b 00000002 7631 0000000000000007"

func frozen(t testing.TB) []byte { return fixture.Hex(t, frozenRecord) }

func TestRecord_FrozenBytes(t *testing.T) {
	want := idRecord{
		producer: Producer{0x0102030405060708, 9}, previousProducer: Producer{0x1112131415161718, 8}, txnTimeout: time.Minute,
		txnStartOrChangeMs: 0x18000000001, lastEndedTxnNumber: 5, lastOutcome: CompleteCommit, txnOpen: true, ownerUser: "ann",
		stagedOffsets: []stagedOffset{{Row: Row{"k", []byte("v1")}}},
	}
	if got, err := decodeRecord(frozen(t)); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("decoded %+v: %v", got, err)
	}
	want.epochRaisedByEnd, want.stagedOffsets[0].stageOrder = true, 7
	value := fixture.Hex(t, frozenRecordV2)
	got, err := decodeRecord(value)
	if err != nil || !reflect.DeepEqual(got, want) || !bytes.Equal(got.encode(), value) {
		t.Errorf("version 2 decodes to %+v: %v", got, err)
	}
	if _, err := decodeRecord(value[:len(value)-1]); err == nil {
		t.Error("a truncated order was accepted")
	}
}

func TestRecord_RefusesDamage(t *testing.T) {
	value := frozen(t)
	withoutOffsets := recordHeaderLen + lengthPrefixBytes + len("ann")
	for n := range len(value) {
		if _, err := decodeRecord(value[:n]); (err == nil) != (n == withoutOffsets) {
			t.Errorf("the first %d bytes: %v", n, err)
		}
	}
	for _, at := range []int{0, recordHeaderLen - 2, recordHeaderLen - 1, recordHeaderLen, withoutOffsets} {
		damaged := bytes.Clone(value)
		damaged[at] = 3
		_, err := New(newRig(t), []Row{{"orders", damaged}}, nil)
		if err == nil || !strings.Contains(err.Error(), "orders") {
			t.Errorf("byte %d: %v", at, err)
		}
	}
}

// What decodes must encode to the same bytes, or from version 1 to the same record.
func FuzzRecord(f *testing.F) {
	f.Add(frozen(f))
	f.Add(fixture.Hex(f, frozenRecordV2))
	f.Fuzz(func(t *testing.T, value []byte) {
		r, err := decodeRecord(value)
		if err != nil {
			return
		}
		again, err := decodeRecord(r.encode())
		if err != nil || !reflect.DeepEqual(again, r) || (value[0] != 1 && !bytes.Equal(r.encode(), value)) {
			t.Errorf("%x became %x", value, r.encode())
		}
	})
}

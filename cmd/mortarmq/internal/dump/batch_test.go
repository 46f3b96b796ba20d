//go:build linux

package dump

import (
	"bytes"
	"regexp"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

func TestDump_ExpandsAndVerifiesBatches(t *testing.T) {
	var b batch.Builder
	headers := batch.AppendHeader(batch.AppendHeader(batch.AppendHeaderCount(nil, 2), batch.TagHeader, []byte("paid")), "trace", nil)
	b.Add(&batch.Message{Value: bytes.Repeat([]byte("a"), 1000)})
	b.Add(&batch.Message{Key: []byte("k"), Headers: headers})
	value := b.Finish(nil, batch.Zstd)
	segment := func() string {
		return fixture.File(t, "segment", string(logFile("MMQS", 1, 0, wal.Record{Sequence: 5, Flags: wal.FlagBatch, Value: value})))
	}
	r := mortarmq(t, "dump", segment())
	for _, line := range []string{
		`\tbatch\t.* sequence=5 .* count=2 codec=zstd `,
		`\trecord\t.* sequence=5 .* value_bytes=1000 `,
		`\trecord\t.* sequence=6 .* key="k" value_bytes=0 value="" null_value=true tag=paid headers="trace"=null`,
	} {
		if r.code != exit.OK || !regexp.MustCompile(line).MatchString(r.stdout) {
			t.Errorf("no line %s in %+v", line, r)
		}
	}
	mortarmq(t, "dump", "--check", segment()).want(t, exit.OK, "")
	value[len(value)-1] ^= 1 // the record's own checksum stays right
	if r := mortarmq(t, "dump", "--check", segment()); r.code != exit.Local || !strings.Contains(r.stdout, "checksum") {
		t.Errorf("%+v", r)
	}
}

func TestDump_ADeadLetterMayExceedThePublishLimits(t *testing.T) {
	longKey := batch.Headers(nil).With(nil, batch.KeyHeader, make([]byte, batch.MaxKeyLen))
	for _, m := range []batch.Message{{Value: make([]byte, protocol.MaxValueLen+57)}, {Headers: longKey}} {
		var b batch.Builder
		b.Add(&m)
		value := b.Finish(nil, batch.None)
		check := func() result {
			file := logFile("MMQS", 1, 0, wal.Record{Sequence: 1, Flags: wal.FlagBatch, Value: value})
			return mortarmq(t, "dump", "--check", fixture.File(t, "segment", string(file)))
		}
		check().want(t, exit.OK, "")
		value[len(value)-2] ^= 1
		if r := check(); r.code != exit.Local {
			t.Errorf("a corrupt dead letter passes: %+v", r)
		}
	}
}

func TestDump_ShowsTheSequencesOfASparseBatch(t *testing.T) {
	var b batch.Builder
	b.AddAt(&batch.Message{Key: []byte("a")}, 1)
	b.AddAt(&batch.Message{Key: []byte("b")}, 4)
	record := wal.Record{Sequence: 5, Flags: wal.FlagBatch, Value: b.Finish(nil, batch.None)}
	segment := fixture.File(t, "segment", string(logFile("MMQS", 1, 0, record)))
	const want = `sequence=5 .* holes=3 count=2 .*\n.* sequence=6 .* key="a" .*\n.* sequence=9 .* key="b" `
	if r := mortarmq(t, "dump", segment); r.code != exit.OK || !regexp.MustCompile(want).MatchString(r.stdout) {
		t.Errorf("%+v", r)
	}
	mortarmq(t, "dump", "--check", segment).want(t, exit.OK, "")
}

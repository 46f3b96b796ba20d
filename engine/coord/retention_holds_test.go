package coord

import (
	"bytes"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

func TestRetention_NamesTheGroupsThatHoldItBack(t *testing.T) {
	a := newRetentionBench(t, "keep")
	var log bytes.Buffer
	a.c.opts.Logger = slog.New(slog.NewTextHandler(&log, nil))
	a.publish(10)
	c := a.client()
	for name, next := range map[string]uint64{"forgotten": 1, "slow": 5, "current": 7, protocol.LookPrefix + "x": 1} {
		a.do(c, declareGroup("t", name, "", 0))
		m := protocol.Declare{Topic: []byte("t"), Group: []byte(name), Flags: protocol.DeclareFlagGroup | protocol.DeclareFlagReset,
			Reset: protocol.Reset{To: protocol.ResetSequence, Value: next, Partition: protocol.AnyPartition}}
		req := a.send(c, m.AppendFrame(nil))
		for range 20 { // the search for delayed messages takes several turns
			a.c.runTurn()
			a.commit()
		}
		a.want("reset", c.answers[req], "OK RESET")
	}
	check := func(records int, want ...RetentionHold) {
		t.Helper()
		for _, e := range a.expiries {
			e.Held = []wal.HeldSegment{{Next: 4, Bytes: 100}, {Next: 7, Bytes: 20}, {Partition: 1, Next: 3, Bytes: 3}}
		}
		a.finishScans()
		if all, topic := a.c.RetentionHolds(), a.c.statsBuilder.build(Everything).Topics[0].RetentionHolds; !slices.Equal(all, want) || !slices.Equal(topic, want) {
			t.Errorf("holds %#v, of the topic %#v, want %#v", all, topic, want)
		}
		if n := strings.Count(log.String(), string(logevent.RetentionHeld)); n != records {
			t.Errorf("want %d log records:\n%s", records, &log)
		}
	}
	forgotten := RetentionHold{Topic: "t", Group: "forgotten", Messages: 8, Bytes: 123}
	slow := RetentionHold{Topic: "t", Group: "slow", Messages: 2, Bytes: 20}
	for range 3 {
		a.advance(DefaultRetentionEvery)
		check(2, forgotten, slow)
	}
	a.advance(holdWarningInterval)
	check(4, forgotten, slow)
	a.do(c, declareGroup("t", "forgotten", "", protocol.DeclareFlagDelete))
	check(4, slow)
	a.set(t, `{}`)
	check(4)
}

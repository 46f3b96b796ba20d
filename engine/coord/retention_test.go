package coord

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// retentionBench is a coordinator with real delivery and a topic of two partitions that keeps its messages for a
// minute. The test responds to the store's requests.
type retentionBench struct {
	*broadcastBench
	expiries []*wal.Expiry
	trimmed  []string
	first    [2]wal.Sequence
}

type retentionStore struct {
	*broadcastStore
	a *retentionBench
}

func (s retentionStore) Expire(_ int, e *wal.Expiry) { s.a.expiries = append(s.a.expiries, e) }
func (s retentionStore) Trim(topic, partition uint16, first wal.Sequence) {
	s.a.trimmed = append(s.a.trimmed, fmt.Sprintf("%d/%d from %d", topic, partition, first))
	s.a.first[partition] = first
}
func (s retentionStore) Read(_ int, req *wal.ReadRequest) {
	a, p := s.a, req.Stream.Partition
	if from := max(req.From, a.first[p], 1); int(from) <= len(a.stored[p]) {
		req.Chunk = wal.NewTestChunk(a.pool, req.Stream, a.stored[p][from-1:])
	}
	a.c.ReadDone(req)
}

func newRetentionBench(t *testing.T, unread string) *retentionBench {
	a := &retentionBench{broadcastBench: newBroadcastBench(t)}
	a.anyStore.Store = retentionStore{(*broadcastStore)(a.broadcastBench), a}
	a.c.opts.TailBytes = 1
	a.set(t, fmt.Sprintf(`{"retention_ms":60000,"retention_unread":%q}`, unread))
	a.finishScans()
	return a
}

func (a *retentionBench) set(t *testing.T, settings string) {
	t.Helper()
	d := protocol.Declare{Topic: []byte("t"), Flags: protocol.DeclareFlagSettings | protocol.DeclareFlagUpdate, Settings: []byte(settings)}
	a.want("SET", a.do(a.client(), d.AppendFrame(nil)), "OK DECLARE id=1")
}

// finishScans completes the pending scans of the store without finding anything expired.
func (a *retentionBench) finishScans() {
	for _, e := range a.expiries {
		e.Done(e)
	}
	a.expiries = nil
	a.c.runTurn()
}

// runCheck runs a retention check, in which the store reports that partition 0 can begin with first.
func (a *retentionBench) runCheck(first wal.Sequence) *wal.Expiry {
	a.t.Helper()
	a.trimmed, a.expiries = nil, nil
	a.advance(DefaultRetentionEvery)
	if len(a.expiries) != 1 {
		a.t.Fatalf("the store was asked %d times", len(a.expiries))
	}
	e := a.expiries[0]
	if n := e.Needed[0]; n == 0 || first <= n {
		e.Found = []wal.Beginning{{Partition: 0, First: first}}
	}
	e.Done(e)
	a.c.runTurn()
	a.commit()
	return e
}

// read subscribes to the topic as a member of a group.
func (a *retentionBench) read(group string) *stubClient {
	a.t.Helper()
	c := a.client()
	m := protocol.Sub{Group: []byte(group), TopicID: 1, Partition: protocol.AnyPartition, Flags: protocol.SubFlagStream}
	a.want("SUB", a.do(c, m.AppendFrame(nil)), "OK SUB")
	return c
}

func (a *retentionBench) removed() string { return strings.Join(a.trimmed, ", ") }

func TestRetention_WaitsForWhatGroupsHaveToFinish(t *testing.T) {
	a := newRetentionBench(t, "keep")
	a.publish(6)
	l := a.read("g")
	a.confirm(l)
	for i := range l.msgs[:8] {
		if m := &l.msgs[i]; m.Partition == 0 && m.Sequence != 4 {
			a.do(l, acked(m))
		}
	}
	e := a.runCheck(6)
	if e.Topic != 1 || e.Needed[0] != 4 || a.removed() != "" {
		t.Errorf("asked for %+v, removed %q", e, a.removed())
	}
	a.runCheck(4)
	if a.removed() != "1/0 from 4" || a.c.meta.Topic(1).First(0) != 4 {
		t.Errorf("removed %q, it begins with %d", a.removed(), a.c.meta.Topic(1).First(0))
	}
	a.runCheck(4)
	if a.removed() != "" {
		t.Errorf("removed %q once more", a.removed())
	}
	// A new group starts after the removed messages, and so does one that is reset.
	other := a.read("other")
	a.confirm(other)
	for i := range other.msgs {
		if m := &other.msgs[i]; m.Partition == 0 && m.Sequence < 4 {
			t.Errorf("a new group got message %d", m.Sequence)
		}
	}
	s := a.c.statsBuilder.build(Everything)
	if p := s.Topics[0].Parts[0]; p.FirstSeq != 4 || p.LastSeq != 6 || s.Topics[0].Retention.Ms != 60_000 {
		t.Errorf("stats %+v", s.Topics[0])
	}
	// A restart tells the store again.
	a.trimmed = nil
	a.reopen()
	a.anyStore.Store = retentionStore{(*broadcastStore)(a.broadcastBench), a}
	a.c.Begin()
	if a.removed() != "1/0 from 4" {
		t.Errorf("after a restart: %q", a.removed())
	}
}

func TestRetention_RemovesWhatNobodyHasReadIfAsked(t *testing.T) {
	a := newRetentionBench(t, "delete")
	a.publish(6)
	a.read("g") // and never confirms that it has anything
	if e := a.runCheck(5); e.Needed[0] != 0 || a.removed() != "1/0 from 5" {
		t.Errorf("asked for %+v, removed %q", e, a.removed())
	}
	l := a.read("g")
	a.confirm(l)
	if len(l.msgs) != 8 {
		t.Errorf("%d messages were delivered, 8 are left", len(l.msgs))
	}
	for i := range l.msgs {
		if m := &l.msgs[i]; m.Partition == 0 && m.Sequence < 5 {
			t.Errorf("message %d was delivered", m.Sequence)
		}
	}
	if g := a.c.statsBuilder.build(Everything).Groups[0]; g.Dropped != 4 || g.Published != 12 || g.Published != g.Acknowledged+g.Dropped+g.InFlight+g.Waiting {
		t.Errorf("stats %+v", g)
	}
}

func TestRetention_LooksOnlyWhereSomethingIsLimited(t *testing.T) {
	a := newRetentionBench(t, "keep")
	a.publish(2)
	a.set(t, `{}`)
	a.advance(10 * DefaultRetentionEvery)
	if len(a.expiries) != 0 {
		t.Errorf("the store was asked %d times", len(a.expiries))
	}
	if next, due := a.c.runTurn(); due && next < a.now+time.Hour {
		t.Errorf("something is due in %v", next-a.now)
	}
	a.set(t, `{"retention_bytes":1}`)
	a.advance(time.Millisecond)
	if len(a.expiries) != 1 || a.expiries[0].Bytes != 1 || a.expiries[0].BeforeMs != 0 {
		t.Errorf("asked %+v", a.expiries)
	}
}

func TestRetention_DeadLettersAreKeptForAWhile(t *testing.T) {
	b := newBench(t, func(o *Options) { o.DLQRetention = time.Hour })
	b.c.catalog.ensureSystemTopic("$dlq.g", 1, func(uint16, error) {})
	b.commit()
	b.do(b.client(), declare("t", 1, 0))
	s := b.c.statsBuilder.build(Everything)
	if got, want := s.Topics[0].Retention, (metadata.Retention{Ms: 3_600_000, Unread: true}); got != want {
		t.Errorf("dead letters: %+v", got)
	}
	if got := s.Topics[1].Retention; got != (metadata.Retention{}) {
		t.Errorf("other messages: %+v", got)
	}
	if len(b.store.expiries) != 1 || b.store.expiries[0].Topic != 1 {
		t.Errorf("the store was asked %+v", b.store.expiries)
	}
}

func TestRetention_AClockThatJumpsAheadMakesNothingOld(t *testing.T) {
	const begun, hour = 1_600_000_000_000, 3_600_000
	wall := uint64(begun)
	b := newBench(t, func(o *Options) { o.WallMs = func() uint64 { return wall } })
	d := protocol.Declare{Topic: []byte("t"), Partitions: 1, Flags: protocol.DeclareFlagSettings, Settings: []byte(`{"retention_ms":3600000}`)}
	b.want("a topic with a retention", b.do(b.client(), d.AppendFrame(nil)), "OK DECLARE id=1")
	for _, jump := range []uint64{0, 1000 * hour} {
		for _, e := range b.store.expiries {
			e.Done(e)
		}
		b.store.expiries = nil
		wall += jump + uint64(DefaultRetentionEvery.Milliseconds())
		b.advance(DefaultRetentionEvery)
		if len(b.store.expiries) == 0 {
			t.Fatal("the store was not asked")
		}
		if e := b.store.expiries[0]; e.BeforeMs < begun-hour || e.BeforeMs > begun {
			t.Errorf("%d ms after a jump of %d what was stored before %d is old", wall-jump-begun, jump, e.BeforeMs)
		}
	}
}

func TestRetention_SkipsAPartitionWhoseLossHasNoExpiry(t *testing.T) {
	for unread, wantFirst := range map[string]uint64{"keep": 1, "delete": 5} {
		a := newRetentionBench(t, unread)
		a.publish(6)
		a.c.trims.salvage.recordLoss(a.c.meta.Topic(1), 0, 3)
		a.runCheck(5)
		if first := a.c.meta.Topic(1).First(0); first != wantFirst {
			t.Errorf("with retention_unread %q, the partition begins at %d, want %d", unread, first, wantFirst)
		}
	}
}

package coord

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/definition"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

var errCrashed = errors.New("the share has crashed")

// shareBench is a coordinator with real delivery that holds one share of topic "t". It is a definition.Share.
type shareBench struct {
	*retentionBench
	cluster byte
	// before runs ahead of each DEFINITION. If it returns true, only a part of what that proposes is committed.
	before func(m *protocol.Definition) (crash bool)
}

// spreadBench is a spread topic. Its shares start independent.
type spreadBench struct {
	t      *testing.T
	route  protocol.TopicRoute
	shares []*shareBench
}

func newSpreadBench(t *testing.T, shares int, settings string) *spreadBench {
	s := &spreadBench{t: t, route: protocol.TopicRoute{Topic: "t", ID: 1, Epoch: 1, State: protocol.RouteActive}}
	for i := range shares {
		s.route.KeyPartitions += 2
		s.route.Shares = append(s.route.Shares, protocol.Share{
			Group: fmt.Sprint("g", i), ClusterID: [16]byte{byte(i + 1)}, Addrs: []string{"h:1"}, Partitions: 2,
		})
	}
	for i := range shares {
		b := &shareBench{retentionBench: &retentionBench{broadcastBench: &broadcastBench{bench: newBench(t)}}, cluster: byte(i + 1)}
		b.deliver()
		b.wire()
		b.enableFeatures()
		b.want("route", b.ask((&protocol.SetRoute{Route: s.route, Settings: []byte(settings)}).AppendFrame(nil)), "OK")
		b.finishScans()
		s.shares = append(s.shares, b)
	}
	return s
}

func (b *shareBench) wire() {
	b.anyStore.Store = retentionStore{(*broadcastStore)(b.broadcastBench), b.retentionBench}
	b.c.opts.ClusterID = func() [16]byte { return [16]byte{b.cluster} }
}

func (b *shareBench) restart() {
	b.store.expiries = nil
	b.reopen()
	b.expiries = b.store.expiries // of the first turn
	b.wire()
	b.commit()
}

func (b *shareBench) follower() *stubClient {
	c := b.client()
	c.follows = true
	return c
}

func (b *shareBench) ask(frame []byte) string { return b.do(b.follower(), frame) }

// frameClient keeps the last response as it is.
type frameClient struct {
	*stubClient
	frame []byte
}

func (c *frameClient) Complete(_ uint64, frame []byte) { c.frame = slices.Clone(frame) }

func (b *shareBench) ShareDefinition(_ context.Context, m protocol.Definition) ([]byte, error) {
	crash := b.before != nil && b.before(&m)
	c, batch := &frameClient{stubClient: b.client()}, port.GetBatch()
	batch.Add(c, 1, protocol.OpDefinition, m.AppendFrame(nil)[protocol.HeaderSize:])
	b.c.Submit(batch)
	b.c.runTurn()
	if crash {
		for _, r := range b.log.pending[:min(len(b.log.pending), 1)] {
			b.seq++
			r.Sequence, r.LeaderEpoch = b.seq, b.epoch
			b.records = append(b.records, r)
		}
		b.restart()
		return nil, errCrashed
	}
	b.commit()
	var ok protocol.OKFrame
	if text := render(c.frame, 0); !strings.HasPrefix(text, "OK") {
		return nil, errors.New(text)
	}
	err := ok.Decode(c.frame[protocol.HeaderSize:])
	return ok.Result, err
}

// defined returns the share's settings and groups.
func (b *shareBench) defined() string {
	d := b.c.meta.Definition(b.c.meta.Topic(1), protocol.DefinitionWhole, "")
	text := string(d.Settings)
	for _, g := range d.Groups {
		text += fmt.Sprintf(" %s%s", g.Name, g.Settings)
	}
	return text
}

// join subscribes to a group, and returns the member and the response.
func (b *shareBench) join(group string, policy protocol.StartPolicy) (*stubClient, string) {
	c := b.follower()
	response := b.do(c, (&protocol.Sub{
		Group: []byte(group), TopicID: 1, Partition: protocol.AnyPartition, Flags: protocol.SubFlagStream,
		StartPolicy: policy,
	}).AppendFrame(nil))
	b.confirm(c)
	return c, response
}

func (s *spreadBench) appoint() error {
	var shares []definition.Share
	for _, b := range s.shares {
		shares = append(shares, b)
	}
	_, err := definition.Appoint(s.t.Context(), &s.route, shares)
	return err
}

func (s *spreadBench) converge(share int) error {
	_, err := definition.Converge(s.t.Context(), &s.route, s.shares[0], s.shares[share])
	return err
}

// settle does the controller's work.
func (s *spreadBench) settle() *spreadBench {
	s.t.Helper()
	err := s.appoint()
	for i := 1; i < len(s.shares); i++ {
		err = errors.Join(err, s.converge(i))
	}
	if err != nil {
		s.t.Fatal(err)
	}
	return s
}

func (s *spreadBench) want(defined string) {
	s.t.Helper()
	first := s.shares[0].c.meta
	for i, b := range s.shares {
		t := b.c.meta.Topic(1)
		if got := b.defined(); got != defined || b.c.meta.Digest(t) != first.Digest(first.Topic(1)) {
			s.t.Fatalf("share %d has %s, want %s and the first share's ids", i, got, defined)
		}
		snapshot := b.c.meta.AppendSnapshot(nil)
		decoded, err := metadata.DecodeSnapshot(snapshot)
		if err != nil || decoded.Topic(1).Stamp != t.Stamp || decoded.Digest(decoded.Topic(1)) != b.c.meta.Digest(t) {
			s.t.Fatalf("the snapshot of share %d lacks its definition: %v", i, err)
		}
	}
}

// restore replaces a share by its first n metadata records, under another cluster id.
func (s *spreadBench) restore(share, n int) {
	b := s.shares[share]
	b.records, b.seq, b.ledger, b.ledgerSeq, b.cluster = b.records[:n], wal.Sequence(n), nil, 0, b.cluster+8
	b.restart()
	s.route.Epoch++
	s.route.Shares[share].ClusterID = [16]byte{b.cluster}
	for _, b := range s.shares {
		b.want("route", b.ask((&protocol.SetRoute{Route: s.route}).AppendFrame(nil)), "OK")
	}
}

const oneMinute = `{"retention_ms":60000}`

func TestFollower_TrimsOnlyWhatWasFoundBeforeAConfirmation(t *testing.T) {
	s := newSpreadBench(t, 2, oneMinute).settle()
	first, b := s.shares[0], s.shares[1]
	first.publish(6)
	first.runCheck(4)
	if first.removed() == "" {
		t.Error("the authority waits for a confirmation")
	}
	b.publish(6)
	b.before = func(m *protocol.Definition) bool {
		if len(m.Write) > 0 { // the authority has been read already
			b.runCheck(4)
		}
		return false
	}
	s.settle()
	if b.removed() != "" {
		t.Fatalf("removed %s on an earlier confirmation", b.removed())
	}
	b.before = nil
	s.settle()
	if b.removed() != "1/0 from 4" {
		t.Errorf("removed %q after the confirmation", b.removed())
	}
}

func TestFollower_KeepsWhatAChangeThatItMissedProtects(t *testing.T) {
	for want, change := range map[string][]byte{
		oneMinute + " job{}":          declareGroup("t", "job", "", 0),
		`{"retention_ms":2592000000}`: updateTopic("t", `{"retention_ms":2592000000}`),
	} {
		s := newSpreadBench(t, 2, oneMinute).settle()
		b := s.shares[1]
		b.want("the change", s.shares[0].ask(change), "OK")
		b.restart()
		b.finishScans()
		b.publish(6)
		b.runCheck(7)
		s.settle().want(want)
		s.settle()
		if b.removed() != "" {
			t.Errorf("%s: removed %s", want, b.removed())
		}
	}
}

func TestFollower_ReportsRetentionThatWaits(t *testing.T) {
	s := newSpreadBench(t, 2, oneMinute).settle()
	b := s.shares[1]
	var log bytes.Buffer
	b.c.opts.Logger = slog.New(slog.NewTextHandler(&log, nil))
	b.publish(6)
	for range 3 {
		b.runCheck(4)
	}
	wait, records := b.c.statsBuilder.build(Everything).Topics[0].RetentionWait, string(logevent.RetentionUnconfirmed)
	if wait < time.Minute || b.c.UnconfirmedShares() != 1 || strings.Count(log.String(), records) != 1 {
		t.Errorf("has waited %v, %d shares, log:\n%s", wait, b.c.UnconfirmedShares(), &log)
	}
	s.settle()
	b.finishScans()
	if wait := b.c.statsBuilder.build(Everything).Topics[0].RetentionWait; wait != 0 || b.c.UnconfirmedShares() != 0 {
		t.Errorf("after the confirmation it has waited %v, %d shares", wait, b.c.UnconfirmedShares())
	}
}

func TestFollower_ConfirmsAChangeOnlyOnceItHasArrived(t *testing.T) {
	s := newSpreadBench(t, 2, "").settle()
	for _, step := range []struct {
		change []byte
		want   string
	}{
		{sub("g", 1), `{} g{}`},
		{declareGroup("t", "g", `{"paused":true}`, merge), `{} g{"paused":true}`},
		{declareGroup("t", "h", `{"ordered":true}`, 0), `{} g{"paused":true} h{"ordered":true}`},
		{declareGroup("t", "g", "", protocol.DeclareFlagDelete), `{} h{"ordered":true}`},
		{updateTopic("t", `{"index":true}`), `{"index":true} h{"ordered":true}`},
	} {
		b := s.shares[1]
		b.want("before the authority", b.ask(step.change), "ERR 0x4001")
		b.want("the authority", s.shares[0].ask(step.change), "OK")
		s.settle()
		b.want("afterwards", b.ask(step.change), "OK")
		s.want(step.want)
	}
}

func TestFollower_DeliversAfterARestartOnceConfirmedOrAfterTheGrace(t *testing.T) {
	for _, confirmed := range []bool{true, false} {
		s := newSpreadBench(t, 2, "").settle()
		s.shares[0].ask(declareGroup("t", "g", "", 0))
		b := s.settle().shares[1]
		b.publish(1)
		b.restart()
		c, _ := b.join("g", protocol.StartEarliest)
		b.advance(confirmationGracePeriod / 2)
		if len(c.msgs) > 0 {
			t.Fatal("delivered under settings that may be outdated")
		}
		if confirmed {
			s.settle()
		} else {
			b.advance(confirmationGracePeriod / 2)
		}
		if len(c.msgs) != 2 {
			t.Errorf("confirmed %t: %d messages", confirmed, len(c.msgs))
		}
	}
}

func TestFollower_AReservationHoldsAPositionAndDeliversNothing(t *testing.T) {
	for policy, want := range map[protocol.StartPolicy]int{protocol.StartLatest: 2, protocol.StartEarliest: 8} {
		s := newSpreadBench(t, 2, "").settle()
		b := s.shares[1]
		b.publish(3)
		c, response := b.join("g", protocol.StartLatest)
		b.want("reserving", response, "OK SUB")
		b.publish(1)
		s.settle().want("{}")
		if len(c.msgs) > 0 {
			t.Fatal("delivered to a group that the authority lacks")
		}
		s.shares[0].join("g", policy)
		s.settle().want("{} g{}")
		if policy == protocol.StartEarliest {
			c, _ = b.join("g", protocol.StartLatest)
		}
		if len(c.msgs) != want {
			t.Errorf("policy %d: %d messages, want %d", policy, len(c.msgs), want)
		}
	}
}

func TestFollower_ExpiresOnlyReservations(t *testing.T) {
	s := newSpreadBench(t, 2, "").settle()
	s.shares[0].ask(declareGroup("t", "idle", `{"idle_expiry_ms":60000}`, 0))
	b := s.settle().shares[1]
	c, _ := b.join("reserved", protocol.StartLatest)
	b.closeClient(c)
	b.advance(2 * reservedGroupIdleExpiry)
	if groups := b.c.meta.Groups(); len(groups) != 1 || groups[0].Name != "idle" {
		t.Errorf("%d groups are left: %s", len(groups), b.defined())
	}
	s.shares[0].advance(2 * time.Minute)
	s.settle().want("{}")
}

func TestFollower_StartsAGroupThatWasCreatedAgainFromTheBeginning(t *testing.T) {
	s := newSpreadBench(t, 2, "").settle()
	first, b := s.shares[0], s.shares[1]
	first.ask(declareGroup("t", "g", "", 0))
	s.settle()
	b.publish(2)
	c, _ := b.join("g", protocol.StartEarliest)
	for i := range c.msgs {
		b.want("ACK", b.do(c, acked(&c.msgs[i])), "OK")
	}
	first.ask(declareGroup("t", "g", "", protocol.DeclareFlagDelete))
	first.ask(declareGroup("t", "g", "", 0))
	s.settle().want("{} g{}")
	if c, _ = b.join("g", protocol.StartEarliest); len(c.msgs) != 4 {
		t.Errorf("the new group got %d of 4 messages", len(c.msgs))
	}
}

func TestFollower_IsNotSetBackByASlowCarrier(t *testing.T) {
	s := newSpreadBench(t, 2, "").settle()
	first, b := s.shares[0], s.shares[1]
	var member *stubClient
	b.before = func(m *protocol.Definition) bool {
		if len(m.Write) > 0 {
			b.before = nil
			first.ask(declareGroup("t", "g", "", 0))
			part := definition.Part{Route: &s.route, Scope: protocol.DefinitionNewGroup, Group: "g"}
			if _, err := part.Carry(t.Context(), first, b); err != nil {
				t.Fatal(err)
			}
			member, _ = b.join("g", protocol.StartEarliest)
		}
		return false
	}
	s.settle().want("{} g{}")
	b.publish(1)
	if len(member.msgs) != 2 {
		t.Errorf("the member got %d messages: %v", len(member.msgs), member.order)
	}
}

func TestDefinition_RefusesWritesThatDoNotFitTheShare(t *testing.T) {
	s := newSpreadBench(t, 2, "").settle()
	s.shares[0].ask(declareGroup("t", "g", "", 0))
	s.settle()
	const whole, fresh = protocol.DefinitionWhole, protocol.DefinitionNewGroup
	body := func(groups string) string {
		return `{"route":"1","definition":{"version":9,"settings":{},"groups":[` + groups + `]}}`
	}
	for _, c := range []struct {
		share       int
		scope       protocol.DefinitionScope
		write, want string
	}{
		{0, whole, body(""), "0x0083"},
		{0, fresh, body(""), "0x0083"},
		{1, whole, `{"route":"1","appoint":true}`, "0x0083"},
		{1, whole, `{"route":"2"}`, "0x0082"},
		{1, whole, `[`, "0x0084"},
		{1, whole, `{"route":"1"}`, "0x0084"},
		{1, fresh, body(`{"name":"other","id":1,"settings":{}}`), "0x0084"},
		{1, whole, body(`{"name":"g","id":10,"settings":{}}`), "0x0084"},
		{1, whole, body(`{"name":"g","id":1,"settings":{"colour":1}}`), "0x2002"},
		{1, fresh, body("") + strings.Repeat(" ", maxPartialDefinitionLen), "0x0084"},
	} {
		m := protocol.Definition{Scope: c.scope, Topic: "t", Group: "g", Write: []byte(c.write)}
		s.shares[0].want(fmt.Sprintf("%.80s", c.write), s.shares[c.share].ask(m.AppendFrame(nil)), "ERR "+c.want)
	}
	// Whoever may only create a group cannot delete it.
	b := s.shares[1]
	ticket := b.c.definitionHandler.currentTicket(b.c.meta.Topic(1))
	m := protocol.Definition{Scope: fresh, Topic: "t", Group: "g", Write: fmt.Appendf(nil,
		`{"route":"1","ticket":{"epoch":%d,"change":%d},"definition":{"version":9}}`, ticket.Epoch, ticket.Change)}
	if result, err := b.ShareDefinition(t.Context(), m); err != nil || string(result) != "{}" {
		t.Errorf("%s, %v", result, err)
	}
	s.want("{} g{}")
}

func TestAppoint_MergesIndependentSharesAndKeepsTheirCursors(t *testing.T) {
	s := newSpreadBench(t, 2, oneMinute)
	first, b := s.shares[0], s.shares[1]
	first.ask(declareGroup("t", "both", `{"ordered":true}`, 0))
	b.ask(updateTopic("t", `{"retention_ms":90000}`))
	b.ask(declareGroup("t", "second", "", 0))
	b.publish(1)
	c, _ := b.join("both", protocol.StartEarliest)
	b.do(c, acked(&c.msgs[0]))
	b.closeClient(c)
	if err := s.appoint(); err != nil {
		t.Fatal(err)
	}
	b.ask(declareGroup("t", "late", "", 0)) // it is still independent
	s.settle().want(`{"retention_ms":90000} both{"ordered":true} late{} second{}`)
	if g := b.c.statsBuilder.build(Query{Groups: true, Group: "both"}).Groups[0]; g.Acknowledged != 1 {
		t.Errorf("the group has lost its position: %+v", g)
	}
}

func TestAppoint_RecoversTheDefinitionOfARestoredAuthority(t *testing.T) {
	s := newSpreadBench(t, 3, oneMinute).settle()
	first := s.shares[0]
	first.ask(declareGroup("t", "deleted", "", 0))
	backup := len(first.records)
	s.settle()
	first.ask(declareGroup("t", "deleted", "", protocol.DeclareFlagDelete))
	first.ask(declareGroup("t", "newer", "", 0))
	first.ask(updateTopic("t", `{"retention_ms":90000}`))
	if err := s.converge(2); err != nil {
		t.Fatal(err)
	}
	s.restore(0, backup)
	first.want("a change before the recovery", first.ask(declareGroup("t", "early", "", 0)), "ERR 0x4001")
	if err := s.converge(2); !errors.Is(err, definition.ErrNoAuthority) {
		t.Errorf("the backup's definition was offered: %v", err)
	}
	s.settle().want(`{"retention_ms":90000} newer{}`)
}

// Changes, carriers that overtake each other, crashes within a write and restores end in the authority's definition.
func TestDefinitions_ConvergeAfterRandomFaults(t *testing.T) {
	for seed := range uint64(40) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { convergeAfterFaults(t, rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

func convergeAfterFaults(t *testing.T, rng *rand.Rand) {
	s := newSpreadBench(t, 3, "").settle()
	first, base := s.shares[0], len(s.shares[1].records)
	settings := []string{`{}`, `{"ordered":true}`, `{"shared":true}`, `{"broadcast":true}`, `{"paused":true}`}
	want, depth := first.defined(), 0
	act := func() {
		group, follower := fmt.Sprint("g", rng.IntN(3)), 1+rng.IntN(2)
		change := [][]byte{
			declareGroup("t", group, settings[rng.IntN(len(settings))], 0),
			declareGroup("t", group, fmt.Sprintf(`{"lease_ms":%d}`, 1000+rng.IntN(9)), merge),
			declareGroup("t", group, "", protocol.DeclareFlagDelete),
			updateTopic("t", fmt.Sprintf(`{"retention_ms":%d}`, 60000+rng.IntN(9))),
		}[rng.IntN(4)]
		var err error
		switch n := rng.IntN(20); {
		case n < 7:
			first.ask(change)
			want = first.defined()
		case n < 9:
			s.shares[follower].ask(change)
		case n < 10:
			s.shares[follower].join(group, protocol.StartLatest)
		case n < 14:
			part := definition.Part{Route: &s.route, Scope: protocol.DefinitionSettings, Group: group}
			part.Scope += protocol.DefinitionScope(rng.IntN(3))
			_, err = part.Carry(t.Context(), first, s.shares[follower])
		case n < 18:
			err = s.converge(follower)
		case n < 19:
			s.shares[rng.IntN(3)].restart()
		case depth == 0:
			s.restore(follower, base+rng.IntN(len(s.shares[follower].records)-base+1))
		}
		if err != nil && !errors.Is(err, errCrashed) {
			t.Fatal(err)
		}
	}
	for _, b := range s.shares {
		b.before = func(m *protocol.Definition) bool {
			for depth++; depth < 3 && rng.IntN(3) == 0; {
				act()
			}
			depth--
			return len(m.Write) > 0 && rng.IntN(4) == 0
		}
	}
	for range 60 {
		act()
	}
	for _, b := range s.shares {
		b.before = nil
	}
	s.settle().want(want)
}

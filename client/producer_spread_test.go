package client

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

// quickPolls shortens the time between two polls of a route.
func quickPolls(c *config) { c.link.TickInterval = 5 * time.Millisecond }

// spreadProducerOn returns a producer that is connected to every share.
func spreadProducerOn(t *testing.T, groups fakeGroups, opts ProducerOptions) *Producer {
	t.Helper()
	c := dialFake(t, groups[0].fakeBroker, quickPolls)
	p, err := c.NewProducer(testContext(t), "orders", opts)
	if err != nil {
		t.Fatal(err)
	}
	for i := range groups[0].route.Shares {
		awaitBreaker(t, p, i, true)
	}
	return p
}

func awaitBreaker(t *testing.T, p *Producer, share int, closed bool) {
	t.Helper()
	await.True(t, fmt.Sprintf("the breaker of share %d has closed=%t", share, closed), func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		return share < len(p.sessions) && p.sessions[share].placement.health.breakerClosed() == closed
	})
}

// keyOf returns a key that hashes to a partition.
func keyOf(partition, partitions uint16) []byte {
	for i := 0; ; i++ {
		if key := fmt.Append(nil, "key-", i); protocol.Route(key, partitions) == partition {
			return key
		}
	}
}

func sendTo(t *testing.T, p *Producer, key []byte, value string) uint16 {
	t.Helper()
	r, err := p.Send(testContext(t), Record{Key: key, Value: []byte(value)})
	if err != nil {
		t.Fatal(err)
	}
	return r.Partition
}

func requireShareError(t *testing.T, err error, group string, cause error) {
	t.Helper()
	var failed *ShareError
	if !errors.As(err, &failed) || failed.Group != group || !errors.Is(err, cause) {
		t.Fatalf("got %v, want %v in replica group %s", err, cause, group)
	}
}

func TestSpreadProducer_GrowthTakesKeylessMessagesAndMovesNoKey(t *testing.T) {
	t.Parallel()
	hash := func(key []byte, n uint16) uint16 { return protocol.Route(key, n) }
	for _, opts := range []ProducerOptions{{}, {Route: hash}} {
		groups := newFakeGroups(t, 2, 2, 1, 2)
		p := spreadProducerOn(t, groups, opts)
		groups.change(func(r *Route) { r.Shares = append(r.Shares, groups[2].share) })
		awaitBreaker(t, p, 2, true)
		if n := p.Topic().Partitions; n != 5 {
			t.Fatalf("%d partitions after growth, want 5", n)
		}
		for _, key := range numbers(20) {
			if got, want := sendTo(t, p, []byte(key), key), protocol.Route([]byte(key), 3); got != want {
				t.Fatalf("key %s went to partition %d, want %d", key, got, want)
			}
		}
		seen := map[uint16]bool{}
		await.True(t, "every partition has a keyless message", func() bool {
			seen[sendTo(t, p, nil, "keyless")] = true
			return opts.Route != nil || (len(seen) == 5 && len(groups[2].stored(groups[2].log, 1)) > 0)
		})
	}
}

func TestSpreadProducer_UnknownOutcomeIsNeverRerouted(t *testing.T) {
	t.Parallel()
	groups, ctx := newFakeGroups(t, 2, 1, 1), testContext(t)
	p := spreadProducerOn(t, groups, ProducerOptions{})
	victim := groups[1]
	var lost string // stored, but the group fails before it responds
	victim.inspect(func() {
		victim.misbehave = func(c *fakeConn, op protocol.Op, payload []byte) ([]byte, bool, bool) {
			var m protocol.Pub
			if lost == "" && op == protocol.OpPub && m.Decode(payload) == nil {
				lost = string(m.Value)
				c.pub(&m)
				c.out = nil
			}
			return nil, lost != "", true
		}
	})
	var pending *Future
	for i := 0; pending == nil; i++ {
		f := p.SendAsync(ctx, Record{Value: fmt.Append(nil, "before-", i)})
		await.True(t, "the message is stored", func() bool {
			if len(victim.values()) > 0 {
				pending = f
				return true
			}
			return len(groups[0].values()) > i
		})
	}
	awaitBreaker(t, p, 1, false)
	for _, v := range numbers(20) {
		if partition := sendTo(t, p, nil, v); partition != 0 {
			t.Fatalf("a keyless message went to partition %d", partition)
		}
	}
	victim.inspect(func() { victim.misbehave = nil })
	if r, err := pending.Wait(ctx); err != nil || !r.Deduplicated || r.Partition != 1 {
		t.Fatalf("the resend gave %+v, %v", r, err)
	}
	if got := victim.values(); !slices.Equal(got, []string{lost}) || slices.Contains(groups[0].values(), lost) {
		t.Fatalf("%q: the failed group has %q and the other %q", lost, got, groups[0].values())
	}
}

func TestSpreadProducer_FullGroupBlocksOnlyItsOwnKeys(t *testing.T) {
	simulate(t, func(t *testing.T) {
		groups, ctx := newFakeGroups(t, 2, 1, 1), testContext(t)
		p := spreadProducerOn(t, groups, ProducerOptions{MaxBufferedBytes: 3 * protocol.PubFrameLen(len(keyOf(1, 2)), 1)})
		up := groups[1].down()
		awaitBreaker(t, p, 1, false)
		for _, v := range numbers(3) {
			p.SendAsync(ctx, Record{Key: keyOf(1, 2), Value: []byte(v)})
		}
		await.True(t, "the blocked publish names the group", func() bool {
			brief, cancel := context.WithTimeout(ctx, time.Millisecond)
			defer cancel()
			err := p.SendFunc(brief, Record{Key: keyOf(1, 2), Value: []byte("x")}, func(Result, error) {})
			if err == nil {
				t.Fatal("a message beyond the limit was accepted")
			}
			return strings.Contains(err.Error(), `replica group "g1"`)
		})
		if keyed, keyless := sendTo(t, p, keyOf(0, 2), "a"), sendTo(t, p, nil, "b"); keyed != 0 || keyless != 0 {
			t.Fatalf("partitions %d and %d, want 0", keyed, keyless)
		}
		up()
		if err := p.Flush(ctx); err != nil || !slices.Equal(groups[1].values(), numbers(3)) {
			t.Fatalf("stored %q: %v", groups[1].values(), err)
		}
	})
}

func TestSpreadProducer_BlockedKeylessMessageTakesTheFirstRoom(t *testing.T) {
	t.Parallel()
	groups, ctx := newFakeGroups(t, 2, 1, 1), testContext(t)
	p := spreadProducerOn(t, groups, ProducerOptions{MaxInFlight: 1})
	up := groups[0].down()
	awaitBreaker(t, p, 0, false)
	groups[1].down() // it worked last, so the sender first waits for it
	awaitBreaker(t, p, 1, false)
	p.SendAsync(ctx, Record{Key: keyOf(1, 2)})
	sent := make(chan *Future)
	go func() { sent <- p.SendAsync(ctx, Record{Value: []byte("keyless")}) }()
	await.True(t, "the sender waits", func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		return p.waiterCount > 0
	})
	up()
	if r, err := (<-sent).Wait(ctx); err != nil || r.Partition != 0 {
		t.Fatalf("got %+v, %v", r, err)
	}
}

func TestSpreadProducer_FailuresNameTheirGroup(t *testing.T) {
	simulate(t, func(t *testing.T) {
		groups, ctx := newFakeGroups(t, 2, 1, 1), testContext(t)
		p := spreadProducerOn(t, groups, ProducerOptions{DeliveryTimeout: time.Millisecond})
		groups[1].down()
		awaitBreaker(t, p, 1, false)
		_, err := p.Send(ctx, Record{Key: keyOf(1, 2)})
		requireShareError(t, err, "g1", ErrDeliveryTimeout)
	})
}

func TestSpreadProducer_OutlivesAGroupThatRefusesItsToken(t *testing.T) {
	t.Parallel()
	groups, ctx := newFakeGroups(t, 2, 1, 1), testContext(t)
	p := spreadProducerOn(t, groups, ProducerOptions{})
	groups[1].inspect(func() {
		groups[1].misbehave = func(_ *fakeConn, op protocol.Op, _ []byte) ([]byte, bool, bool) {
			return protocol.AppendErr(nil, protocol.CodeAuthFailed, op, ""), op == protocol.OpConnect, true
		}
	})
	groups[1].dropConnections()
	<-p.sessions[1].done
	_, err := p.Send(ctx, Record{Key: keyOf(1, 2)})
	requireShareError(t, err, "g1", ErrAuthFailed)
	if partition := sendTo(t, p, nil, "a"); partition != 0 {
		t.Fatalf("a keyless message went to partition %d", partition)
	}
}

func TestSpreadProducer_CallbacksNeverOverlapAndMayPublish(t *testing.T) {
	t.Parallel()
	groups, ctx := newFakeGroups(t, 3, 1, 1, 1), testContext(t)
	p := spreadProducerOn(t, groups, ProducerOptions{MaxInFlight: 8})
	const total = 2000
	var running atomic.Int32
	sent, told := 30, 0 // guarded by the calls' taking turns
	var done func(Result, error)
	done = func(_ Result, err error) {
		if running.Add(1) != 1 {
			t.Error("two callbacks run at once")
		}
		defer running.Add(-1)
		runtime.Gosched()
		if told++; err == nil && sent < total {
			sent++
			err = p.SendFunc(ctx, Record{Key: fmt.Append(nil, sent)[:sent%2]}, done)
		}
		if err != nil {
			t.Error(err)
		}
	}
	for i := range 30 {
		if err := p.SendFunc(ctx, Record{Key: fmt.Append(nil, i)}, done); err != nil {
			t.Fatal(err)
		}
	}
	if err := p.Flush(ctx); err != nil || told != total {
		t.Fatalf("%d results after Flush, want %d: %v", told, total, err)
	}
}

func TestSpreadProducer_EndsWhenTheTopicIsGone(t *testing.T) {
	t.Parallel()
	for name, remove := range map[string]func(fakeGroups){
		"deleting":  func(gs fakeGroups) { gs.change(func(r *Route) { r.State = protocol.RouteDeleting }) },
		"deleted":   func(gs fakeGroups) { gs.setRoute(nil) },
		"recreated": func(gs fakeGroups) { gs.change(func(r *Route) { r.ID++ }) },
	} {
		groups := newFakeGroups(t, 2, 1, 1)
		p := spreadProducerOn(t, groups, ProducerOptions{})
		remove(groups)
		<-p.sessions[0].done
		if _, err := p.Send(testContext(t), Record{}); !errors.Is(err, ErrUnknownTopic) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestSpreadProducer_ChecksClusterIDAndFollowsARestoredGroup(t *testing.T) {
	t.Parallel()
	groups, ctx := newFakeGroups(t, 2, 1, 1, 1), testContext(t)
	p := spreadProducerOn(t, groups, ProducerOptions{})
	groups[1].inspect(func() { groups[1].ClusterID = [16]byte{99} }) // another cluster has taken the address
	groups[1].dropConnections()
	await.True(t, "the node is refused", func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		return strings.Contains(fmt.Sprint(p.sessions[1].placement.lastConnectErr), "another cluster")
	})
	f := p.SendAsync(ctx, Record{Key: keyOf(1, 2), Value: []byte("a")})
	groups.change(func(r *Route) {
		r.Shares[1].ClusterID, r.Shares[1].Addrs = groups[2].share.ClusterID, groups[2].share.Addrs
	})
	if _, err := f.Wait(ctx); err != nil || len(groups[1].values()) != 0 || len(groups[2].values()) != 1 {
		t.Fatalf("the stranger has %q and the restored group %q: %v", groups[1].values(), groups[2].values(), err)
	}
}

func TestRoute_SurvivesTheDialedGroup(t *testing.T) {
	t.Parallel()
	groups, ctx := newFakeGroups(t, 2, 1, 1), testContext(t)
	c := dialFake(t, groups[0].fakeBroker)
	if routes, err := c.Routes(ctx); err != nil || len(routes) != 1 { // makes the groups known, but caches no route
		t.Fatalf("got %v, %v", routes, err)
	}
	groups[0].down()
	p, err := c.NewProducer(ctx, "orders", ProducerOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if partition := sendTo(t, p, nil, "a"); partition != 1 {
		t.Fatalf("a keyless message went to partition %d", partition)
	}
}

func TestRoute_IgnoresAGroupThatIsBehind(t *testing.T) {
	t.Parallel()
	groups, ctx := newFakeGroups(t, 1, 1, 1), testContext(t)
	c, first := dialFake(t, groups[1].fakeBroker), groups[0].route
	groups.change(func(*Route) {})
	for _, outdated := range []*Route{groups[0].route, first, nil} {
		groups[1:].setRoute(outdated)
		if r, err := c.Route(ctx, "orders"); err != nil || r.Epoch != 2 {
			t.Fatalf("with %v at the dialed group: epoch %d, %v", outdated, r.Epoch, err)
		}
	}
}

func TestRoute_ABrokerThatIsNotFinalizedHasNone(t *testing.T) {
	t.Parallel()
	b := newFakeBroker(t)
	b.hook(func(_ *fakeConn, op protocol.Op, _ []byte) ([]byte, bool, bool) {
		return protocol.AppendErr(nil, ErrFeatureNotEnabled, op, ""), op == protocol.OpRoute, false
	})
	c, ctx := dialFake(t, b), testContext(t)
	if routes, err := c.Routes(ctx); err != nil || len(routes) != 0 {
		t.Errorf("got %v, %v", routes, err)
	}
	if _, err := c.Route(ctx, "orders"); !errors.Is(err, ErrNotSpread) {
		t.Errorf("got %v", err)
	}
}

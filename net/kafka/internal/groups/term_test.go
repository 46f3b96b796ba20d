package groups

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/wallclock"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/membership"
)

// fakeTable commits writes at once, or holds them until the test decides.
type fakeTable struct {
	mu   sync.Mutex
	rows map[string][]byte
	hold bool
	held []heldWrite
	// clock is made at its first use, inside the test's bubble. shift is added to the host's wall clock.
	clock *wallclock.Clock
	shift atomic.Int64
}

func (f *fakeTable) WallClock() *wallclock.Clock {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.clock == nil {
		start := time.Now()
		f.clock = wallclock.New(func() (monotonic, wall time.Duration) {
			return time.Since(start), time.Duration(time.Now().UnixNano() + f.shift.Load())
		}, "", nil)
	}
	return f.clock
}

type heldWrite struct {
	rows []coord.Row
	done func(error)
}

func (f *fakeTable) WriteKafkaRows(rows []coord.Row, done func(error)) {
	f.mu.Lock()
	hold := f.hold
	if hold {
		f.held = append(f.held, heldWrite{rows, done})
	}
	f.mu.Unlock()
	if !hold {
		f.apply(rows)
		done(nil)
	}
}

func (f *fakeTable) apply(rows []coord.Row) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, r := range rows {
		f.rows[r.Key] = r.Value
		if r.Value == nil {
			delete(f.rows, r.Key)
		}
	}
}

func (f *fakeTable) KafkaRows(context.Context) (rows []coord.Row, _ error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for key, value := range f.rows {
		rows = append(rows, coord.Row{Key: key, Value: value})
	}
	return rows, nil
}

type fakeTopics map[uint16]*port.Topic

func (f fakeTopics) Topic(id uint16) (*port.Topic, bool) { return f[id], f[id] != nil }

// rig is a leader on a fake table, with a fake clock.
type rig struct {
	*testing.T
	*leaderTerm
	table  *fakeTable
	topics fakeTopics
}

var first = partition{topicID: 1}

func withRig(t *testing.T, f func(r *rig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &rig{T: t, table: &fakeTable{rows: map[string][]byte{}}, topics: fakeTopics{1: {ID: 1, Name: "orders"}}}
		r.failOver()
		defer func() { r.end() }()
		f(r)
	})
}

func (r *rig) failOver() {
	if r.leaderTerm != nil {
		r.end()
	}
	r.leaderTerm = newTerm(r.table, slog.New(slog.DiscardHandler))
	r.catalogStore.table = catalogRig{stored: &fakeTable{rows: map[string][]byte{}}}
}

func (r *rig) set(group string, next int64) int16 {
	return r.commitOffsets(group, committer{epoch: -1}, map[partition]committedOffset{first: {nextOffset: next}})
}

// get returns an offset, -1 if there is none, or an error code below that.
func (r *rig) get(group string) int64 {
	next := int64(-1)
	if code := r.withOffsets(func(o *offsetStore) {
		if stored, ok := o.offsetsOf(group)[first]; ok {
			next = stored.nextOffset
		}
	}); code != 0 {
		return -int64(code)
	}
	return next
}

func (r *rig) pass(d time.Duration, each func()) {
	for range d / activityWriteInterval {
		time.Sleep(activityWriteInterval)
		each()
		r.cleanUpGroups(func() topicIndex { return r.topics })
	}
}

func (r *rig) join(group string) membership.Reply {
	return r.runAndAwaitReply(group, true, func(g *membership.Group, now time.Duration, ticket membership.Ticket) {
		g.Join(now, membership.JoinRequest{
			Ticket: ticket, NewMemberID: fmt.Sprint(ticket), ProtocolType: consumerProtocolType, Protocols: []membership.Protocol{{Name: "range"}},
			SessionTimeout: membership.MaxSessionTimeout, RebalanceTimeout: time.Hour,
		})
	})
}

func expect[T comparable](r *rig, got, want T) {
	r.Helper()
	if got != want {
		r.Fatalf("got %v, want %v", got, want)
	}
}

// start runs f until it returns or blocks.
func start[T any](f func() T) chan T {
	result := make(chan T, 1)
	go func() { result <- f() }()
	synctest.Wait()
	return result
}

func TestOffsets_NobodyLearnsOfAnOffsetBeforeItIsCommitted(t *testing.T) {
	withRig(t, func(r *rig) {
		r.set("g", 1)
		r.table.hold = true
		commit := start(func() int16 { return r.set("g", 2) })
		repeat := start(func() int16 { return r.set("g", 2) })
		fetch := start(func() int64 { return r.get("g") })
		expect(r, len(commit)+len(repeat)+len(fetch), 0)
		expect(r, len(r.table.held), 1)
		r.table.held[0].done(nil)
		expect(r, <-commit, 0)
		expect(r, <-repeat, 0)
		expect(r, <-fetch, 2)
	})
}

func TestOffsets_ALateRefusalFailsWhatWasBuiltOnIt(t *testing.T) {
	withRig(t, func(r *rig) {
		r.set("g", 1)
		r.table.hold = true
		start(func() int16 { return r.set("g", 2) })
		start(func() int16 { return r.set("other", 3) })
		fetch := start(func() int64 { return r.get("g") })
		r.table.held[1].done(nil)
		synctest.Wait()
		r.table.hold = false
		r.table.held[0].done(errors.New("refused"))
		expect(r, <-fetch, -int64(api.ErrCoordinatorNotAvailable))
		expect(r, r.get("g"), 1)
	})
}

func TestOffsets_AStalledWriteThatCommitsLaterIsSeen(t *testing.T) {
	withRig(t, func(r *rig) {
		r.set("g", 1)
		r.table.hold = true
		commit := start(func() int16 { return r.set("g", 2) })
		r.table.held[0].done(errors.New("no quorum"))
		expect(r, <-commit, api.ErrCoordinatorNotAvailable)
		fetch := start(func() int64 { return r.get("g") })
		r.table.apply(r.table.held[0].rows)
		r.table.held[1].done(nil)
		expect(r, <-fetch, 2)
	})
}

func TestOffsets_ExpireAfterSevenIdleDays(t *testing.T) {
	withRig(t, func(r *rig) {
		for _, group := range []string{"idle", "member", "committer"} {
			r.set(group, 5)
		}
		m := r.join("member")
		id := membership.Identity{MemberID: m.MemberID}
		r.runAndAwaitReply("member", false, func(g *membership.Group, now time.Duration, ticket membership.Ticket) {
			g.Sync(now, membership.SyncRequest{Ticket: ticket, Identity: id, Generation: m.Generation})
		})
		active := func() {
			expect(r, r.heartbeat("member", sameTopics, id, m.Generation), 0)
			r.set("committer", 5)
		}
		r.pass(offsetRetention, active)
		expect(r, r.get("idle"), 5)
		r.pass(time.Hour, active)
		expect(r, r.get("idle"), -1)

		// The next leader continues the count.
		r.failOver()
		r.pass(offsetRetention/2, func() {})
		r.failOver()
		r.pass(offsetRetention/2, func() {})
		expect(r, r.get("member")+r.get("committer"), 10)
		r.pass(time.Hour, func() {})
		expect(r, len(r.table.rows)+r.offsets.usedBytes, 0)
	})
}

func TestOffsets_SurviveALongOutageUntilMembersCanReturn(t *testing.T) {
	withRig(t, func(r *rig) {
		r.set("g", 5)
		time.Sleep(2 * offsetRetention)
		r.failOver()
		r.pass(offsetExpiryGrace, func() {})
		expect(r, r.get("g"), 5)
	})
}

func TestOffsets_DoNotExpireBecauseTheClockStepped(t *testing.T) {
	withRig(t, func(r *rig) {
		r.set("g", 5)
		r.table.shift.Store(int64(4 * offsetRetention))
		tick := func() { r.table.WallClock().Tick() }
		r.pass(2*wallclock.Grace, tick)
		r.failOver()
		r.pass(offsetRetention-3*wallclock.Grace, tick)
		expect(r, r.get("g"), 5)
		r.pass(3*wallclock.Grace, tick)
		expect(r, r.get("g"), -1)
	})
}

func TestOffsets_OfADeletedTopicAreSweptEvenIfItsIDIsReused(t *testing.T) {
	withRig(t, func(r *rig) {
		r.set("g", 5)
		r.topics[1].Incarnation++
		r.pass(activityWriteInterval, func() {})
		expect(r, len(r.table.rows)+r.offsets.usedBytes, 0)
	})
}

func TestOffsets_AGroupOutlivesItsLastOffset(t *testing.T) {
	withRig(t, func(r *rig) {
		remove := func() int16 {
			_, code := r.deleteOffsets(new(api.Call), "g", map[string][]partition{"orders": {first}})
			return code
		}
		r.set("g", 5)
		expect(r, remove(), 0)
		r.cleanUpGroups(func() topicIndex { return r.topics })
		expect(r, remove(), 0)
		expect(r, r.get("g"), -1)
		r.pass(activityWriteInterval, func() {})
		expect(r, remove(), codeGroupIDNotFound)
		expect(r, len(r.table.rows)+r.offsets.usedBytes, 0)
	})
}

func TestOffsets_OfOtherProtocolTypesStayWhileThereAreMembers(t *testing.T) {
	withRig(t, func(r *rig) {
		r.runAndAwaitReply("g", true, func(g *membership.Group, now time.Duration, ticket membership.Ticket) {
			g.Join(now, membership.JoinRequest{
				Ticket: ticket, NewMemberID: "m", ProtocolType: "connect", Protocols: []membership.Protocol{{Name: "default"}},
				SessionTimeout: time.Minute,
			})
		})
		_, code := r.deleteOffsets(new(api.Call), "g", map[string][]partition{"orders": {first}})
		expect(r, code, codeNonEmptyGroup)
	})
}

func TestOffsets_AMemberOfAnUnknownGroupCannotCommit(t *testing.T) {
	withRig(t, func(r *rig) {
		from := committer{Identity: membership.Identity{MemberID: "m"}, epoch: 3}
		code := r.commitOffsets("g", from, map[partition]committedOffset{first: {nextOffset: 5}})
		expect(r, membership.Code(code), membership.IllegalGeneration)
		expect(r, len(r.table.rows), 0)
	})
}

func TestOffsets_AGroupWithoutOffsetsIsCountedOnce(t *testing.T) {
	withRig(t, func(r *rig) {
		r.withOffsets(func(o *offsetStore) {
			o.commit("g", "consumer", nil)
			o.removeGroup("g")
		})
		expect(r, r.offsets.usedBytes, 0)
	})
}

func TestOffsets_AtTheLimitOnlyGrowthIsRefused(t *testing.T) {
	withRig(t, func(r *rig) {
		r.set("g", 1)
		large, text := map[partition]committedOffset{}, strings.Repeat("x", maxMetadataLen)
		for i := range uint16(maxTotalOffsetBytes / rowSize("large", text)) {
			large[partition{topicID: 1, index: i}] = committedOffset{metadata: text}
		}
		expect(r, r.commitOffsets("large", committer{epoch: -1}, large), 0)
		counted := r.offsets.usedBytes
		r.failOver()
		expect(r, r.commitOffsets("more", committer{epoch: -1}, map[partition]committedOffset{first: {metadata: text}}),
			codeInvalidCommitOffsetSize)
		expect(r, r.offsets.usedBytes, counted)
		expect(r, r.set("g", 2), 0)
	})
}

func TestOffsets_ACorruptRowStopsOnlyItsGroupUntilThatIsDeleted(t *testing.T) {
	for key, owner := range map[string]string{
		offsetKey("g", first): "g", groupKey("g"): "g", groupKey("g") + "?": "g", "?": corruptRowsGroupName,
	} {
		withRig(t, func(r *rig) {
			r.table.rows[key] = []byte{offsetsRowVersion + 1}
			expect(r, r.set(owner, 1), api.ErrCoordinatorNotAvailable)
			expect(r, r.set("other", 2), 0)
			expect(r, r.get("other"), 2)
			r.pass(offsetRetention+2*time.Hour, func() {})
			expect(r, fmt.Sprint(r.corruption().WithCorruptOffsets), "["+owner+"]")
			expect(r, string(r.table.rows[key]), string([]byte{offsetsRowVersion + 1}))
			r.withOffsets(func(o *offsetStore) { o.removeGroup(owner) })
			expect(r, len(r.table.rows)+r.offsets.usedBytes+len(r.corruption().WithCorruptOffsets), 0)
		})
	}
}

func TestTerm_EndReleasesWaitingRequests(t *testing.T) {
	withRig(t, func(r *rig) {
		r.join("g")
		r.set("other", 1)
		r.table.hold = true
		join, commit := start(func() membership.Reply { return r.join("g") }), start(func() int16 { return r.set("other", 2) })
		r.end()
		expect(r, int16((<-join).Code), api.ErrNotCoordinator)
		expect(r, <-commit, api.ErrNotCoordinator)
	})
}

func TestTerm_GroupsAreLimitedAndForgottenWhenEmpty(t *testing.T) {
	withRig(t, func(r *rig) {
		for i := range maxGroups - 1 {
			r.ensureClassicGroup(fmt.Sprint(i))
		}
		expect(r, r.join("last").Code, membership.OK)
		expect(r, r.join("one more").Code, membership.GroupFull)
		r.pass(membership.MaxSessionTimeout+2*activityWriteInterval, func() {})
		expect(r, len(r.classicGroups)+r.classicMemoryBudget.Used, 0)
	})
}

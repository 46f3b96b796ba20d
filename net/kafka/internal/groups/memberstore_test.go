package groups

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"log/slog"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/membership"
)

func sampleSnapshot(generation int32) *membership.Snapshot {
	return &membership.Snapshot{
		Generation: generation, ProtocolType: "t", Protocol: "p", LeaderMemberID: "m",
		Members: []membership.StoredMember{{Assignment: []byte("a"), JoinRequest: membership.JoinRequest{
			Identity: membership.Identity{MemberID: "m", InstanceID: "i"}, ClientID: "c", Host: "h", ProtocolType: "t",
			SessionTimeout: 6 * time.Second, RebalanceTimeout: time.Minute,
			Protocols: []membership.Protocol{{Name: "p", Metadata: []byte("d")}},
		}}},
	}
}

func TestRosterRow_KeepsItsBytes(t *testing.T) {
	want, _ := hex.DecodeString(strings.Join(strings.Fields(`01 07000000000000000000000000000000 00000005 00
		00000001 74 00000001 70 00000001 6d 00000001
		00000001 6d 00000001 69 00000001 63 00000001 68 00001770 0000ea60
		00000001 61 00000001 00000001 70 00000001 64`), ""))
	if got := encodeMembers([16]byte{7}, sampleSnapshot(5)); !bytes.Equal(got, want) {
		t.Errorf("got %x, want %x", got, want)
	}
	if _, s, err := decodeMembers(want); err != nil || !reflect.DeepEqual(&s, sampleSnapshot(5)) {
		t.Errorf("decoded %+v, %v", s, err)
	}
	for n := range want {
		if _, _, err := decodeMembers(want[:n]); err == nil {
			t.Errorf("the first %d bytes are accepted", n)
		}
	}
}

func FuzzDecodeRoster(f *testing.F) {
	f.Add(encodeMembers([16]byte{7}, sampleSnapshot(5)))
	f.Fuzz(func(t *testing.T, row []byte) {
		if cluster, s, err := decodeMembers(row); err == nil && !bytes.Equal(encodeMembers(cluster, &s), row) {
			t.Errorf("%x decodes to %+v, which encodes differently", row, s)
		}
	})
}

// memoryTable commits at once, or fails the kinds of writes that it is told to.
type memoryTable struct {
	rows                  map[string][]byte
	failPuts, failDeletes bool
}

func (m *memoryTable) Write(rows []coord.Row, done func(error)) {
	switch row := rows[0]; {
	case row.Value == nil && !m.failDeletes:
		delete(m.rows, row.Key)
	case row.Value != nil && !m.failPuts:
		m.rows[row.Key] = row.Value
	default:
		done(errors.New("refused"))
		return
	}
	done(nil)
}

func (m *memoryTable) Rows(context.Context) (rows []coord.Row, _ error) {
	for key, value := range m.rows {
		rows = append(rows, coord.Row{Key: key, Value: value})
	}
	return rows, nil
}

func (m *memoryTable) roster(cluster byte) *memberStore {
	return newMemberStore(m, [16]byte{cluster}, slog.New(slog.DiscardHandler))
}

func TestRoster_NoResponseWhileTheRowIsOutdated(t *testing.T) {
	table := &memoryTable{rows: map[string][]byte{}}
	r := table.roster(1)
	r.store("g", sampleSnapshot(1))
	if !r.awaitStored(t.Context(), "g") || table.rows["g"] == nil {
		t.Fatal("the first generation is not stored")
	}
	table.failPuts, table.failDeletes = true, true
	r.store("g", sampleSnapshot(2))
	for range 2 {
		if r.awaitStored(t.Context(), "g") {
			t.Fatal("members may learn of the second generation while the first is stored")
		}
	}
	table.failDeletes = false
	if !r.awaitStored(t.Context(), "g") || len(table.rows) > 0 {
		t.Errorf("a group that cannot be stored must work without a row, but the rows are %q", table.rows)
	}
}

func TestRoster_ALeaveIsConfirmedOnlyOnceItIsStored(t *testing.T) {
	withConversionRig(t, nil, func(r *conversionRig) {
		table := r.classicRows.stored
		table.hold = true
		result := start(func() [2]int16 {
			code, failed := r.leave("g", r.classic)
			return [2]int16{code, failed}
		})
		if len(result) > 0 {
			t.Fatal("the leave was confirmed while the stored row still has the member")
		}
		table.hold = false
		table.apply(table.held[0].rows)
		table.held[0].done(nil)
		expect(r.rig, <-result, [2]int16{})
		r.changeLeader()
		expect(r.rig, r.classicBeat(), membership.UnknownMember)
	})
}

func TestRoster_ALeaveThatCannotBeStoredIsNotConfirmed(t *testing.T) {
	withConversionRig(t, nil, func(r *conversionRig) {
		r.memberStore.table = &memoryTable{failDeletes: true}
		_, failed := r.leave("g", r.classic)
		expect(r.rig, failed, api.ErrCoordinatorNotAvailable)
	})
}

func TestRoster_AGroupIsNotDeletedWhileItsRowHasAMemberThatTimedOut(t *testing.T) {
	withConversionRig(t, nil, func(r *conversionRig) {
		table := &memoryTable{rows: r.classicRows.stored.rows, failDeletes: true}
		r.mu.Lock() // the group's timer uses the table
		r.memberStore.table = table
		r.mu.Unlock()
		time.Sleep(2 * r.classicJoin().SessionTimeout)
		synctest.Wait()
		expect(r.rig, r.awaitDeletion("g", nil), api.ErrCoordinatorNotAvailable)
		table.failDeletes = false
		expect(r.rig, r.awaitDeletion("g", nil), 0)
		expect(r.rig, len(table.rows), 0)
	})
}

func TestRoster_LoadsOnlyItsOwnClustersSoundRows(t *testing.T) {
	table := &memoryTable{failDeletes: true, rows: map[string][]byte{
		"own":      encodeMembers([16]byte{1}, sampleSnapshot(1)),
		"restored": encodeMembers([16]byte{2}, sampleSnapshot(1)),
		"damaged":  {9},
	}}
	r, loaded := table.roster(1), ""
	restore := func(group string, _ membership.Snapshot) { loaded += group }
	if r.load(t.Context(), restore) {
		t.Error("the rows were loaded while writes of an earlier term may be under way")
	}
	table.failDeletes = false
	for range 2 {
		if !r.load(t.Context(), restore) || loaded != "own" || len(table.rows) != 1 {
			t.Errorf("loaded %q and kept %q", loaded, table.rows)
		}
	}
}

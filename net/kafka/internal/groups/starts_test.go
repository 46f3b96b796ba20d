package groups

import (
	"context"
	"fmt"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

func TestStarts_OnlyTheFirstConsumerMovesOneForward(t *testing.T) {
	var s startTable
	p, now := partition{}, time.Now()
	want := func(group string, offset int64, exact bool) {
		t.Helper()
		if got := s.of(group)[p]; got.offset != offset || got.exact != exact {
			t.Errorf("%s starts at %+v, want %d", group, got, offset)
		}
	}
	s.noteAssigned("latest", p, 10, now)
	want("latest", 10, false)
	s.noteFirstFetch("latest", p, 12, now)
	s.noteAssigned("latest", p, 20, now) // it is restarted
	s.noteFirstFetch("latest", p, 20, now)
	want("latest", 12, true)

	for group, restartsAt := range map[string]int64{"earliest": 0, "skips": 20} {
		s.noteAssigned(group, p, 10, now) // by a new leader
		s.noteFirstFetch(group, p, restartsAt, now.Add(time.Minute))
	}
	want("earliest", 0, true)
	want("skips", 10, true)
}

func TestStarts_ExpectOneFetchAfterEachAssignment(t *testing.T) {
	var s startTable
	p, now := partition{}, time.Now()
	want := func(when string, at time.Time, expected bool) {
		t.Helper()
		if s.expectsFirstFetch("g", p, at) != expected {
			t.Errorf("%s, expected is %t", when, !expected)
		}
	}
	s.noteAssigned("g", p, 10, now)
	want("after a change of leader", now, false)
	s.expectFirstFetch("g", p, now)
	want("after an assignment", now, true)
	want("much later", now.Add(maxFirstFetchDelay), false)
	s.noteFirstFetch("g", p, 10, now)
	want("once the member reads", now, false)
}

func TestStarts_AFirstFetchMayPrecedeTheLoadsOfANewTerm(t *testing.T) {
	withRig(t, func(r *rig) {
		r.noteFirstFetch("g", first, 3)
		r.loadOffsets()
		r.noteFirstFetch("g", first, 5)
		expect(r, r.offsets.starts.usedBytes, 0)
		r.loadCatalog()
		r.noteFirstFetch("g", first, 7)
		expect(r, r.offsets.starts.of("g")[first].offset, 7)
	})
}

func TestStarts_AreNotGivenToAGroupWhoseMembersHaveLeft(t *testing.T) {
	withRig(t, func(r *rig) {
		r.loadOffsets()
		r.join("running")
		r.noteAssigned("deleted", first, 5)
		r.noteAssigned("running", first, 5)
		expect(r, len(r.offsets.starts.of("deleted")), 0)
		expect(r, len(r.offsets.starts.of("running")), 1)
	})
}

func TestStarts_AreBounded(t *testing.T) {
	var s startTable
	s.noteAssigned(consoleGroupPrefix+"1", partition{}, 0, time.Now())
	for i := range maxGroups + 1 {
		s.noteAssigned(fmt.Sprint(i), partition{}, 0, time.Now())
	}
	for i := range uint64(maxTotalStartBytes / rowOverheadBytes) {
		s.noteAssigned("0", partition{incarnation: i}, 0, time.Now())
	}
	free := maxTotalStartBytes - s.usedBytes
	if free < 0 || free >= rowSize("0", "") || len(s.byGroup) != maxGroups || s.of(consoleGroupPrefix+"1") != nil {
		t.Errorf("%d groups have %d bytes of starts", len(s.byGroup), s.usedBytes)
	}
	s.removeGroup("0")
	want := 0
	for group := range s.byGroup {
		want += rowSize(group, "")
	}
	if len(s.byGroup) != maxGroups-1 || s.usedBytes != want {
		t.Errorf("%d groups and %d bytes are left, want %d bytes", len(s.byGroup), s.usedBytes, want)
	}
}

type oneTopic struct{}

func (oneTopic) Topic(id uint16) (*port.Topic, bool) { return new(port.Topic), id == 0 }

func TestStarts_EndWithACommitTheirTopicOrAWeekWithoutUse(t *testing.T) {
	var s startTable
	now := time.Now()
	for _, group := range []string{"committed", "abandoned", "hung"} {
		s.noteAssigned(group, partition{}, 0, now.Add(-startRetention-time.Second))
	}
	s.noteAssigned("crashing", partition{}, 0, now.Add(-time.Hour))
	s.noteAssigned("scaled to zero", partition{}, 0, now.Add(-25*time.Hour))
	s.noteAssigned("deleted", partition{topicID: 1}, 0, now)
	o := &offsetStore{byGroup: map[string]*groupOffsets{"committed": {partitions: map[partition]committedOffset{{}: {}}}}}
	o.table = new(fakeTable)
	s.removeObsolete(o, oneTopic{}, func(group string) bool { return group == "hung" }, true)
	if len(s.byGroup) != 3 || s.of("hung") == nil || s.of("crashing") == nil || s.of("scaled to zero") == nil {
		t.Errorf("%v remain", s.byGroup)
	}
}

func TestStarts_LastOnlyADayWhileTheTableIsOverHalfFull(t *testing.T) {
	for name, size := range map[string]struct{ groups, partitions int }{
		"many groups":     {maxGroups / 2, 1},
		"many partitions": {1, maxTotalStartBytes / 2 / rowOverheadBytes},
	} {
		var s startTable
		now := time.Now()
		for group := range size.groups {
			for i := range size.partitions {
				s.noteAssigned(fmt.Sprint(group), partition{index: uint16(i), incarnation: uint64(i >> 16)}, 0, now)
			}
		}
		s.noteAssigned("recent", partition{}, 0, now.Add(-23*time.Hour))
		s.noteAssigned("old", partition{}, 0, now.Add(-25*time.Hour))
		s.removeObsolete(&offsetStore{table: new(fakeTable)}, oneTopic{}, func(string) bool { return false }, true)
		if s.of("recent") == nil || s.of("old") != nil {
			t.Errorf("%s: the recent group has %v, and the old one %v", name, s.of("recent"), s.of("old"))
		}
	}
}

func TestStats_CountFromTheStartUntilTheFirstCommit(t *testing.T) {
	topics := map[string]*coord.TopicStats{"t": {Name: "t", Parts: []coord.PartitionStats{{FirstSeq: 3, LastSeq: 10}}}}
	for name, c := range map[string]struct {
		start     groupStart
		committed []offsetCopy
		want      stat.KafkaPartition
	}{
		"from the earliest":  {groupStart{offset: 0, exact: true}, nil, stat.KafkaPartition{Committed: -1, Lag: 8}},
		"from the latest":    {groupStart{offset: 10, exact: true}, nil, stat.KafkaPartition{Committed: -1}},
		"assigned earlier":   {groupStart{offset: 7}, nil, stat.KafkaPartition{Committed: -1, Lag: 3}},
		"assigned, no new":   {groupStart{offset: 10}, nil, stat.KafkaPartition{Committed: -1, StartUnknown: true}},
		"committed since":    {groupStart{offset: 7}, []offsetCopy{{nextOffset: 10}}, stat.KafkaPartition{Committed: 10}},
		"cleared its offset": {groupStart{offset: 7}, []offsetCopy{{nextOffset: -1}}, stat.KafkaPartition{Committed: -1, Lag: 3}},
	} {
		r := groupWithOffsets{
			groupSummary: groupSummary{topics: []string{"t"}}, offsets: c.committed, starts: map[partition]groupStart{{}: c.start},
		}
		c.want.End = 10
		if got := r.stats(topics, topicSource{registry: new(port.Registry)}, nil).Topics[0].Partitions[0]; got != c.want {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}

func TestLookups_IgnoreAClientThatHasDisconnected(t *testing.T) {
	connection, disconnect := context.WithCancel(t.Context())
	tool, topic := &api.Call{Context: connection}, new(port.Topic)
	l := newLookups(func(group string, _ partition, _ int64) { t.Errorf("%s has got a start", group) })
	l.begin(tool, "mistyped", partition{}, -1)
	disconnect()
	reader := &api.Call{Context: t.Context()}
	l.NoteListed(reader, topic, 0, 0)
	l.NoteFetch(reader, topic, 0, 0)
}

func TestLookups_BoundTheNamesOfTheirGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const nameLen = 512
		l := newLookups(func(group string, _ partition, _ int64) { t.Errorf("%s has got a start", group) })
		c, topic := &api.Call{Context: t.Context()}, &port.Topic{Partitions: 1}
		for i := range uint64(maxLookupNameBytes / nameLen) {
			l.begin(c, fmt.Sprintf("%0*d", nameLen, i), partition{incarnation: i + 1}, -1)
		}
		l.begin(c, "excess", partition{}, -1)
		l.NoteFetch(c, topic, 0, 0)
		l.NoteListed(c, topic, 0, 0)
		l.NoteFetch(c, topic, 0, 0)
		time.Sleep(lookupLifetime)
		l.removeExpired()
		if l.nameBytes != 0 {
			t.Errorf("%d bytes are still counted", l.nameBytes)
		}
	})
}

func TestLookups_NeedAFetchFromTheListedOffset(t *testing.T) {
	for name, c := range map[string]struct {
		groups []string
		listed []int64
		// fetcher is the client id of the Fetch, which asks for offset 5 after the pause.
		fetcher string
		pause   time.Duration
		want    map[string]int64
	}{
		"a consumer":               {[]string{"a"}, []int64{5}, "app", 0, map[string]int64{"a": 5}},
		"it asks for both ends":    {[]string{"a"}, []int64{0, 5}, "app", 0, map[string]int64{"a": 5}},
		"a tool that watches lag":  {[]string{"a"}, []int64{5}, "another", 0, nil},
		"a consumer further on":    {[]string{"a"}, []int64{0}, "app", 0, nil},
		"too late":                 {[]string{"a"}, []int64{5}, "app", lookupLifetime, nil},
		"two groups at one offset": {[]string{"a", "b"}, []int64{5, 5}, "app", 0, map[string]int64{"a": 5, "b": 5}},
		"two groups that differ":   {[]string{"a", "b"}, []int64{0, 5}, "app", 0, nil},
		"one of two has listed":    {[]string{"a", "b"}, []int64{5}, "app", 0, nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			got, app, topic := map[string]int64{}, &api.Call{Context: t.Context(), ClientID: "app"}, new(port.Topic)
			l := newLookups(func(group string, _ partition, offset int64) { got[group] = offset })
			for _, group := range c.groups {
				l.begin(app, group, partition{}, -1)
			}
			for _, offset := range c.listed {
				l.NoteListed(app, topic, 0, offset)
			}
			time.Sleep(c.pause)
			l.removeExpired()
			if fetcher := (&api.Call{ClientID: c.fetcher}); l.Awaits(fetcher) {
				l.NoteFetch(fetcher, topic, 0, 5)
			}
			time.Sleep(lookupLifetime)
			l.removeExpired()
			if !maps.Equal(got, c.want) || l.count.Load() != 0 || len(l.byClient) != 0 {
				t.Errorf("%s: found %v, and kept %v", name, got, l.byClient)
			}
		})
	}
}

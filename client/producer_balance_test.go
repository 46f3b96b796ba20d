package client

import (
	"slices"
	"testing"
	"time"
)

// balanceNow is the time in the balancer's tests.
const balanceNow = time.Hour

// idleSessions returns working sessions with the given partition counts.
func idleSessions(partitions ...int) (sessions []*producerSession) {
	p := &Producer{opts: ProducerOptions{MaxBufferedBytes: 1 << 20}}
	for _, n := range partitions {
		sessions = append(sessions, &producerSession{Producer: p, ownPartitions: make([]*producerPartition, n),
			batcher:   batcher{maxWindowMessages: 1024},
			placement: &producerPlacement{health: replicaGroupHealth{connected: true, latency: time.Millisecond, sampledAt: balanceNow, lastStoredAt: balanceNow}}})
	}
	return sessions
}

func TestBalancer_SharesTurns(t *testing.T) {
	const long = balanceNow - time.Minute
	for name, test := range map[string]struct {
		second func(*producerSession, *replicaGroupHealth)
		want   []int
	}{
		"by partitions":   {func(*producerSession, *replicaGroupHealth) {}, []int{10, 30}},
		"slightly slower": {func(_ *producerSession, h *replicaGroupHealth) { h.latency = 9 * time.Millisecond }, []int{10, 30}},
		"slow":            {func(_ *producerSession, h *replicaGroupHealth) { h.latency = 50 * time.Millisecond }, []int{40, 0}},
		"backlog": {func(s *producerSession, _ *replicaGroupHealth) { s.backlogCount = maxBacklogExcess + 1 },
			[]int{40, 0}},
		"full": {func(s *producerSession, _ *replicaGroupHealth) { s.backlogCount, s.backlogBytes = 1, 1<<20 },
			[]int{40, 0}},
		"overdue": {func(_ *producerSession, h *replicaGroupHealth) {
			h.resultsUntilSample, h.sampleStart = 1, balanceNow-50*time.Millisecond
		}, []int{40, 0}},
		"disconnected": {func(_ *producerSession, h *replicaGroupHealth) { h.connected, h.sampledAt = false, long }, []int{40, 0}},
		"refusing":     {func(_ *producerSession, h *replicaGroupHealth) { h.refusing, h.nextProbeAt = true, balanceNow+1 }, []int{40, 0}},
		"retrying its own": {func(s *producerSession, h *replicaGroupHealth) {
			h.refusing, h.nextProbeAt, s.backlogCount = true, long, 1
		}, []int{40, 0}},
	} {
		sessions, got := idleSessions(1, 3), make([]int, 2)
		test.second(sessions[1], &sessions[1].placement.health)
		var b balancer
		for range 40 {
			s := b.pick(sessions, 100, balanceNow)
			got[slices.Index(sessions, s)]++
			s.placement.health.sampleCount++ // the answer ends the run
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: turns %v, want %v", name, got, test.want)
		}
	}
}

func TestBalancer_ProbesWithOneMessage(t *testing.T) {
	for name, h := range map[string]replicaGroupHealth{
		"slow":     {connected: true, latency: time.Second, sampledAt: balanceNow - initialProbeDelay},
		"refusing": {connected: true, refusing: true, nextProbeAt: balanceNow},
	} {
		sessions := idleSessions(1, 1)
		sessions[1].placement.health = h
		var b balancer
		for range 40 {
			if s := b.pick(sessions, 100, balanceNow); s == sessions[1] {
				s.backlogCount++
			} else {
				s.placement.health.sampleCount++
			}
		}
		if n := sessions[1].backlogCount; n != 1 {
			t.Errorf("the %s group got %d messages, want 1", name, n)
		}
	}
}

func TestBalancer_KeepsARunTogetherWithoutAllocating(t *testing.T) {
	for backlog, length := range map[int]time.Duration{bulkBacklogMessages - 1: maxTurnTime, bulkBacklogMessages: maxBulkTurnTime} {
		sessions := idleSessions(1, 1, 1, 1)
		var b balancer
		first := b.pick(sessions, 100, balanceNow)
		first.backlogCount = backlog
		if b.pick(sessions, 100, balanceNow+length-1) != first || b.pick(sessions, 100, balanceNow+length) == first {
			t.Errorf("with a backlog of %d the run did not last %v", backlog, length)
		}
	}
	sessions := idleSessions(1, 1, 1, 1)
	var b balancer
	if n := testing.AllocsPerRun(100, func() { b.pick(sessions, 100, balanceNow).placement.health.sampleCount++ }); n != 0 {
		t.Errorf("%v allocations per turn", n)
	}
}

func TestBalancer_WaitsForAFullGroupRatherThanUseAStalledOne(t *testing.T) {
	sessions := idleSessions(1, 1)
	sessions[0].backlogCount, sessions[0].placement.health = 1,
		replicaGroupHealth{connected: true, resultsUntilSample: 1, sampleStart: balanceNow - 2*replicaGroupStallTimeout}
	sessions[1].backlogCount = 1024
	if new(balancer).pick(sessions, 100, balanceNow) != sessions[1] {
		t.Error("the stalled group was chosen")
	}
}

package broker

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/internal/wallclock"
	"github.com/mortarmq/mortarmq/net/admin"
)

// timekeeper is a standalone broker's engine, or a cluster's node.
type timekeeper interface {
	WallClock() *wallclock.Clock
	ClockStatus() engine.ClockStatus
	AcceptClock(dryRun bool) (step time.Duration, err error)
}

// timekeeper returns nil until the data directory is open.
func (s *source) timekeeper() timekeeper {
	if n := s.node.Load(); n != nil {
		return n
	}
	if e := s.engine.Load(); e != nil {
		return e
	}
	return nil
}

// now returns the broker's time.
func (s *source) now() time.Time {
	if k := s.timekeeper(); k != nil {
		return k.WallClock().Now()
	}
	return time.Now()
}

// confirmedNow returns the time by which tokens are valid.
func (s *source) confirmedNow() time.Time {
	if k := s.timekeeper(); k != nil {
		return k.WallClock().Confirmed()
	}
	return time.Now()
}

func (s *source) clockStatus() (st engine.ClockStatus) {
	if k := s.timekeeper(); k != nil {
		st = k.ClockStatus()
	}
	return st
}

func (s *source) acceptClock(dryRun bool) (step time.Duration, err error) {
	if k := s.timekeeper(); k != nil {
		return k.AcceptClock(dryRun)
	}
	return 0, errors.New("the broker is starting")
}

// clockRemarks returns the additions to the health text. Every change of that text is logged, so the figures are
// coarse. With privateNames it counts topics instead of naming them.
func clockRemarks(st engine.ClockStatus, privateNames bool) (remarks []string) {
	if st.Skewed() {
		remark := fmt.Sprintf("this host's clock is %s the broker's time", aheadOf(st.Skew))
		if st.AdoptIn > 0 {
			remark += ", and is adopted if that lasts for an hour: see docs/operating/troubleshooting.md#a-clock-is-wrong"
		}
		remarks = append(remarks, remark)
	}
	for _, p := range st.Peers {
		name := config.NodeName(replica.NodeID(p.ID))
		if p.Differs && !st.Skewed() {
			remarks = append(remarks, fmt.Sprintf("the clock of node %s is %s this one", name, aheadOf(p.Ahead)))
		}
		if p.RoundTrip > st.MaxRoundTrip {
			remarks = append(remarks, fmt.Sprintf(
				"the round trip to node %s is over %v: raise lease_heartbeat_ms and lease_ms", name, st.MaxRoundTrip))
		}
	}
	if st.Paused {
		remarks = append(remarks, "removal by age is paused until two nodes agree on the time")
	}
	if len(st.Future) > 0 && (privateNames || len(st.Future) > maxNamedHolds) {
		return append(remarks, fmt.Sprintf("topics with timestamps in the future: %d; see the log", len(st.Future)))
	}
	for _, t := range st.Future {
		remarks = append(remarks, fmt.Sprintf("topic %q has timestamps in the future, up to %s, in %s",
			t.Name, t.Newest.Format(time.RFC3339), partitionList(st.FuturePartitions[t.Name])))
	}
	return remarks
}

// maxNamedPartitions is how many partitions of a topic the health text names.
const maxNamedPartitions = 8

// partitionList returns a phrase such as "partitions 0, 3".
func partitionList(ids []uint16) string {
	if len(ids) == 1 {
		return fmt.Sprint("partition ", ids[0])
	}
	var named []string
	for _, id := range ids[:min(len(ids), maxNamedPartitions)] {
		named = append(named, strconv.Itoa(int(id)))
	}
	text := "partitions " + strings.Join(named, ", ")
	if more := len(ids) - len(named); more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}

// aheadOf returns a phrase such as "9h0m0s ahead of".
func aheadOf(d time.Duration) string {
	unit := time.Second
	if d.Abs() > time.Hour {
		unit = time.Minute
	}
	if d < 0 {
		return fmt.Sprintf("%v behind", -d.Round(unit))
	}
	return fmt.Sprintf("%v ahead of", d.Round(unit))
}

func clockCounters(st engine.ClockStatus) []admin.Counter {
	list := []admin.Counter{
		{Name: "mortarmq_clock_skew_seconds", Gauge: true, Value: st.Skew.Seconds(),
			Help: "The host's clock minus the broker's time. Beyond 1 s, the host's clock is not used."},
		boolGauge("mortarmq_clock_disputed", st.Paused,
			"1 while no two connected nodes agree on the time, which pauses removal by age."),
		gauge("mortarmq_topics_with_future_timestamps", int64(len(st.Future)),
			"Topics in which a wrong clock has left timestamps over a minute in the future."),
	}
	for _, p := range st.Peers {
		for _, c := range []admin.Counter{
			{Name: "mortarmq_peer_clock_offset_seconds", Gauge: true, Value: p.Ahead.Seconds(),
				Help: "The peer's host clock minus this node's."},
			boolGauge("mortarmq_peer_round_trip_too_long", p.RoundTrip > st.MaxRoundTrip,
				"1 while the round trip to the peer is over lease_heartbeat_ms, so that an election may fail."),
		} {
			c.Peer = config.NodeName(replica.NodeID(p.ID))
			list = append(list, c)
		}
	}
	return list
}

func boolGauge(name string, on bool, help string) admin.Counter {
	if on {
		return gauge(name, 1, help)
	}
	return gauge(name, 0, help)
}

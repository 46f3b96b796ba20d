package health

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/cmd/internal/logqueue"
	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/internal/loopwatch"
)

// Clock reports wrong clocks and their effects. Every change of the health text is logged, so the figures are
// coarse. With privateNames it counts topics instead of naming them.
func Clock(st engine.ClockStatus, privateNames bool) (remarks []string) {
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
	if len(st.Future) > 0 && (privateNames || len(st.Future) > maxNamedItems) {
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

// Logs reports that log records are being dropped. A blocked log leaves the node healthy: it still serves, and a
// restart would lose the queued records.
func Logs(s logqueue.Stats) []string {
	if !s.Dropping {
		return nil
	}
	return []string{"log records are being dropped: standard error is blocked or closed"}
}

// StalledLoops names the loops that make no progress. It is empty if there are none.
func StalledLoops(names []string) string {
	if len(names) == 0 {
		return ""
	}
	return fmt.Sprintf("stalled for over %v: %s", loopwatch.StallAfter, strings.Join(names, ", "))
}

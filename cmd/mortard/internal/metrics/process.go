package metrics

import (
	"fmt"

	"github.com/mortarmq/mortarmq/cmd/internal/cgroup"
	"github.com/mortarmq/mortarmq/cmd/internal/logqueue"
	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/internal/waits/diagnosis"
	"github.com/mortarmq/mortarmq/net/admin"
)

// Clock describes the broker's time and its peers' clocks.
func Clock(st engine.ClockStatus) []admin.Counter {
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

// Logs describes the queue of log records.
func Logs(s logqueue.Stats) []admin.Counter {
	return []admin.Counter{
		gauge("mortarmq_log_queue_bytes", int64(s.QueuedBytes),
			fmt.Sprintf("Log records that wait for standard error. The limit is %d MiB.", logqueue.MaxBytes>>20)),
		counter("mortarmq_log_dropped_records_total", s.Dropped,
			"Log records lost because standard error was blocked or failed."),
		counter("mortarmq_log_dropped_audit_records_total", s.DroppedAudit,
			"Audit records among the lost log records. A full queue drops them last."),
	}
}

// CPUQuota describes how the control group throttles the broker.
func CPUQuota(t cgroup.Throttling) []admin.Counter {
	return []admin.Counter{
		{Name: "mortarmq_cpu_quota_cores", Value: t.Processors, Gauge: true,
			Help: "The strictest CPU quota of the broker's control groups; 0 without one."},
		{Name: "mortarmq_cpu_periods_total", Value: float64(t.Periods),
			Help: "Periods of the CPU quota in which the broker's control group ran."},
		{Name: "mortarmq_cpu_throttled_periods_total", Value: float64(t.Throttled),
			Help: "Periods in which the kernel stopped the broker because the CPU quota was used up."},
		{Name: "mortarmq_cpu_throttled_seconds_total", Value: t.Time.Seconds(),
			Help: "Time for which the CPU quota stopped the broker, summed over CPUs."},
	}
}

// CPUWaits describes the time for which the broker could have run, but had no CPU.
func CPUWaits(c diagnosis.CPUCounters) []admin.Counter {
	return []admin.Counter{
		{Name: "mortarmq_cpu_wait_seconds_total", Value: float64(c.WaitUs) / 1e6,
			Help: "Time for which the broker's threads were runnable and waited for a CPU, summed over threads."},
		{Name: "mortarmq_cpu_steal_seconds_total", Value: float64(c.StealUs) / 1e6,
			Help: "Time that the hypervisor withheld from the host, summed over CPUs."},
	}
}

// Loops describes the loops that are stalled now, and all stalls so far.
func Loops(stalled int, stalls uint64) []admin.Counter {
	return []admin.Counter{
		gauge("mortarmq_stalled_loops", int64(stalled),
			"Loops that have made no progress for 10 s. /healthz names them."),
		counter("mortarmq_loop_stalls_total", stalls, "Times that a loop made no progress for 10 s."),
	}
}

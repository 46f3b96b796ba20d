package bench

import "github.com/mortarmq/mortarmq/internal/benchreport"

// featureCost is a row of the page about features: one figure, measured with a feature and without it.
type featureCost struct {
	feature, figure string
	with, without   costCell
}

// costCell returns the text of one figure, or "" if the run did not measure it.
type costCell func([]*group) string

// costCells returns a function that selects figures of one workload.
func costCells(workload, system string, size int) func(variant string, of func(*Sample) float64) costCell {
	return func(variant string, of func(*Sample) float64) costCell {
		return func(list []*group) string {
			g := find(list, workload, variant, system, size)
			if g == nil || g.spread(of).median == 0 {
				return ""
			}
			return g.spread(of).String()
		}
	}
}

func featureCosts() []featureCost {
	var (
		index      = costCells("find", mortardName, findSize)
		queue      = costCells(workQueueName, mortardName, queueSize)
		delayed    = costCells(delaysName, mortardName, delaysSize)
		tx         = costCells("transactions", mortardName, txSize)
		reads      = costCells(followerBacklogName, cluster, kib)
		grants     = costCells("grants", mortardName, grantsSize)
		console    = costCells(consoleName, mortardName, kib)
		compaction = costCells(compactionName, mortardName, compactionSize)
		transfer   = costCells(transferName, cluster, transferSize)
		spreading  = costCells(spreadName, mortardName, kib)
	)
	rate := func(s *Sample) float64 { return s.MsgsPerSec / 1000 }
	tail := func(s *Sample) float64 { return p99(s) / 1000 }
	none := func([]*group) string { return "-" }
	return []featureCost{
		{"Key index", "Publish 100 B, k/s", index("index", rate), index("scan", rate)},
		{"Key index", "Find one key, ms", index("index", value(findMsKey)), index("scan", value(findMsKey))},
		{"Order per key", "Jobs of 100 B with the default credit, k/s",
			queue(defaultCreditVariant+keyOrderSuffix, rate), queue(defaultCreditVariant+keysSuffix, rate)},
		{"Order per key", "Jobs of 100 B with a credit of 2,000, k/s",
			queue(flatOutVariant+keyOrderSuffix, rate), queue(flatOutVariant+keysSuffix, rate)},
		{"Delayed messages", "Additional memory, MB", delayed(manyDelays, value(extraMemoryKey)), none},
		{"Delayed messages", "Start after a kill, s", delayed(manyDelays, value(killedRestartKey)), none},
		{"Transactional messages", "Publish 1 KiB without batches, k/s",
			tx("prepare and commit", rate), tx("plain", rate)},
		{"Follower reads", "The leader's CPU time for a backlog, s/GB",
			reads("follower", value(leaderCPUKey)), reads("leader", value(leaderCPUKey))},
		{"Grants", "Publish 100 B, k/s", grants(withGrants, rate), grants(fullRights, rate)},
		{"Console and scrapes", "Publish p99, ms", console(watched, tail), console(unwatched, tail)},
		{"Live tail", "Publish p99, ms", console(tailed, tail), console(unwatched, tail)},
		{"Compaction", "Publish p99 of another topic, ms",
			compaction("", value(probeDuringKey)), compaction("", value(probeBeforeKey))},
		{"Planned transfer", "Pause of publishes when the leader stops, ms",
			transfer("", value("transfer_pause_ms")), transfer("", value("failover_pause_ms"))},
		{"Spread topic", "Broker CPU per message of 1 KiB, µs",
			spreading(spreadVariant(spreadGroups, false), cpu), spreading(spreadVariant(1, false), cpu)},
		{"Spread topic", "Publish with each replica group limited to 20 MB/s, MB/s",
			spreading(spreadVariant(spreadGroups, true), mbPerSec), spreading(spreadVariant(1, true), mbPerSec)},
	}
}

// featureTable has the costs that a run measured.
func featureTable(list []*group) benchreport.Table {
	s := benchreport.Table{Columns: []string{"Feature", "Measurement", "With it", "Without it"}}
	for _, c := range featureCosts() {
		if with, without := c.with(list), c.without(list); with != "" && without != "" {
			s.Rows = append(s.Rows, []string{c.feature, c.figure, with, without})
		}
	}
	return s
}

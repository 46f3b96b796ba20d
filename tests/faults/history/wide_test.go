package history

import "testing"

var wideOnAHungLeader = inProduction(func(p *Plan) bool {
	return p.offloads() && p.backlogReaders[offloaded].runsWide() && p.suffers(hungLeader.name) &&
		len(p.steps) <= 3 && p.redriven == nil && !p.suffers("restore an older backup")
}, leaderHeld, hungReplaced, pipelined, wideJobs, offloaded).tryFirst(11537)

func TestHistory_EightShardsAndTunedClientsOutlastAHungLeader(t *testing.T) { wideOnAHungLeader.run(t) }

package history

import (
	"slices"
	"strconv"
)

// What workers prefetch outside work queues.
const (
	commandPrefetch = 4   // for each command of sub --exec
	httpPrefetch    = 100 // on each node
)

// credit returns the most messages of one partition that the group's workers can hold together. It is 0 if one has the
// default window, which a batch of any size may overdraw.
func (g *groupPlan) credit(nodes int) (total int) {
	if g.kind == orderedGroup {
		return 1
	}
	for _, w := range g.workers {
		handlers, _ := strconv.Atoi(w.options["concurrency"]) // some drivers have one handler and no option
		switch handlers = max(handlers, 1); {
		case g.kind == sharedGroup, w.driver.name == "js" && handlers > 1:
			total += handlers
		case w.driver.name == "cli":
			total += commandPrefetch * handlers
		case w.driver.name == "http":
			total += httpPrefetch * nodes
		default:
			return 0
		}
	}
	return total
}

// gateway returns the replica group whose brokers hold messages on behalf of the group's workers, if any.
func (g *groupPlan) gateway() string {
	proxied := func(w clientPlan) bool { return w.driver.port == adminPort || w.driver.port == rocketMQPort }
	return when(slices.ContainsFunc(g.workers, proxied), replicaGroupName(0))
}

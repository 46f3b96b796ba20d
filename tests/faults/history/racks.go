package history

import (
	"fmt"
	"math/rand/v2"
)

func rackOf(node int) string { return fmt.Sprint("zone-", node) }

// addRacks makes the franz-go consumers of half of the clusters read from the node in their rack, whether it leads or
// follows. A backlog is left to the leader, which alone sends it from files.
func (p *Plan) addRacks() {
	d := dice{rand.New(rand.NewPCG(p.Seed, 11))} // its own draws leave the rest of the plan as it is
	if p.nodes == 1 || p.spread() || p.backlog || d.chance(50) {
		return
	}
	for _, g := range p.groups {
		rack := rackOf(d.between(0, p.nodes-1))
		for _, w := range g.workers {
			if g.kind == offsetGroup && w.driver.name == "franz-go" {
				w.options["rack"], p.racks = rack, true
			}
		}
	}
}

package bench

import (
	"cmp"
	"fmt"

	"github.com/mortarmq/mortarmq/internal/benchreport"
)

// The comparisons of the link rows.
var (
	againstOneShard = comparison{"Four shards against one, on three nodes", "4 shards", "1 shard",
		map[string]string{shardsPrefix + "4": shardsPrefix + "1"}}
	shardsAgainstBase = comparison{"Against the base with as many shards", product, "Base",
		map[string]string{shardsPrefix + "1": releaseShardsPrefix + "1", shardsPrefix + "4": releaseShardsPrefix + "4"}}
)

// linkTables returns the comparisons of those results that belong to the link rows.
func linkTables(list []*group) []benchreport.Table {
	links, _ := splitRows(list, RowsIn(linksSet))
	return []benchreport.Table{againstOneShard.table(links), shardsAgainstBase.table(links)}
}

// linkSections returns the section that the link rows fill, if the run has any of them.
func linkSections(env *Environment, links []*group) []pageSection {
	if len(links) == 0 {
		return nil
	}
	text := againstOneShard.table(links).Markdown()
	if base := ratiosOnly(shardsAgainstBase.table(links)); len(base.Rows) > 0 {
		text += "\n" + base.Title + ":\n\n" + base.Markdown()
	}
	var short error
	eachResult(links, func(r *row, g *group) { short = cmp.Or(short, requireLinkTurns(r, g)) })
	return []pageSection{{name: "links", text: text + "\n" + machineSection(env), refusal: short}}
}

// requireLinkTurns returns an error if a system has too few turns in a row, or turns that are too short for a p99.
func requireLinkTurns(r *row, g *group) error {
	lacksP99 := r.measuresLatency() && g.samples[0].Messages < p99Messages
	if len(g.samples) < r.defaultRounds || lacksP99 {
		return fmt.Errorf("%s has too few or too short turns in the row %s: "+
			"repeat the run without --quick, --rounds and --duration", g.system, r.name)
	}
	return nil
}

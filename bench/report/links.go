package report

import (
	"cmp"
	"fmt"

	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/bench/systems"
	"github.com/mortarmq/mortarmq/internal/benchreport"
)

// The comparisons of the link rows.
var (
	againstOneShard = comparison{"Four shards against one, on three nodes", "4 shards", "1 shard",
		map[string]string{systems.ShardsPrefix + "4": systems.ShardsPrefix + "1"}}
	shardsAgainstBase = comparison{"Against the base with as many shards", systems.Product, "Base",
		map[string]string{systems.ShardsPrefix + "1": systems.BaseShardsPrefix + "1",
			systems.ShardsPrefix + "4": systems.BaseShardsPrefix + "4"}}
)

// linkTables returns the comparisons of those results that belong to the link rows.
func linkTables(list []*results.Group) []benchreport.Table {
	links, _ := splitRows(list, rows.InSet(rows.LinksSet))
	return []benchreport.Table{againstOneShard.table(links), shardsAgainstBase.table(links)}
}

// linkSections returns the section that the link rows fill, if the run has any of them.
func linkSections(env *results.Environment, links []*results.Group) []pageSection {
	if len(links) == 0 {
		return nil
	}
	text := againstOneShard.table(links).Markdown()
	if base := ratiosOnly(shardsAgainstBase.table(links)); len(base.Rows) > 0 {
		text += "\n" + base.Title + ":\n\n" + base.Markdown()
	}
	var short error
	eachResult(links, func(r *rows.Row, g *results.Group) { short = cmp.Or(short, requireLinkTurns(r, g)) })
	return []pageSection{{name: "links", text: text + "\n" + machineSection(env), refusal: short}}
}

// requireLinkTurns returns an error if a system has too few turns in a row, or turns that are too short for a p99.
func requireLinkTurns(r *rows.Row, g *results.Group) error {
	lacksP99 := r.MeasuresLatency() && g.Samples[0].Messages < rows.P99Messages
	if len(g.Samples) < r.DefaultRounds || lacksP99 {
		return fmt.Errorf("%s has too few or too short turns in the row %s: "+
			"repeat the run without --quick, --rounds and --duration", g.System, r.Name)
	}
	return nil
}

package report

import (
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/systems"
)

const linksPage = "<!-- begin links -->\n<!-- end links -->\n"

func linkTurns(system string, rounds int, rate float64) (samples []results.Sample) {
	for round := range rounds {
		samples = append(samples, results.Sample{Row: "links-rate-loopback", System: system, Size: 1024,
			Round: round + 1, MsgsPerSec: rate})
	}
	return samples
}

func TestUpdatePage_ComparesFourShardsWithOneAndWithTheBase(t *testing.T) {
	samples := slices.Concat(linkTurns(systems.ShardsPrefix+"1", 6, 100), linkTurns(systems.ShardsPrefix+"4", 6, 350),
		linkTurns(systems.BaseShardsPrefix+"1", 6, 200), linkTurns(systems.BaseShardsPrefix+"4", 6, 175))
	page := updated(t, "perf.md", linksPage, samples)
	wantAll(t, strings.Join(strings.Fields(page), " "), "| 350 | 100 | 3.50 (3.50-3.50) | better |",
		"1 shard | msgs/s | 0.50 (0.50-0.50) | worse |", "4 shards | msgs/s | 2.00 (2.00-2.00) | better |")
}

func TestUpdatePage_RefusesAShortenedRunOfLinks(t *testing.T) {
	err := UpdatePage(tempPage(t, "perf.md", linksPage), &results.Environment{},
		linkTurns(systems.ShardsPrefix+"1", 5, 100))
	if err == nil || !strings.Contains(err.Error(), "too few or too short turns") {
		t.Errorf("got %v", err)
	}
}

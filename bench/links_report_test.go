package bench

import (
	"slices"
	"strings"
	"testing"
)

const linksPage = "<!-- begin links -->\n<!-- end links -->\n"

func linkTurns(system string, rounds int, rate float64) (samples []Sample) {
	for round := range rounds {
		samples = append(samples, Sample{Row: "links-rate-loopback", System: system, Size: 1024,
			Round: round + 1, MsgsPerSec: rate})
	}
	return samples
}

func TestUpdatePage_ComparesFourShardsWithOneAndWithTheBase(t *testing.T) {
	samples := slices.Concat(linkTurns(ShardsPrefix+"1", 6, 100), linkTurns(ShardsPrefix+"4", 6, 350),
		linkTurns(BaseShardsPrefix+"1", 6, 200), linkTurns(BaseShardsPrefix+"4", 6, 175))
	page := updated(t, "perf.md", linksPage, samples)
	wantAll(t, strings.Join(strings.Fields(page), " "), "| 350 | 100 | 3.50 (3.50-3.50) | better |",
		"1 shard | msgs/s | 0.50 (0.50-0.50) | worse |", "4 shards | msgs/s | 2.00 (2.00-2.00) | better |")
}

func TestUpdatePage_RefusesAShortenedRunOfLinks(t *testing.T) {
	err := UpdatePage(tempPage(t, "perf.md", linksPage), &Environment{}, linkTurns(ShardsPrefix+"1", 5, 100))
	if err == nil || !strings.Contains(err.Error(), "too few or too short turns") {
		t.Errorf("got %v", err)
	}
}

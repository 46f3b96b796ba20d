package bench

import (
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
)

const linksPage = "<!-- begin links -->\n<!-- end links -->\n"

func linkTurns(system string, rounds int, rate float64) (samples []Sample) {
	for round := range rounds {
		samples = append(samples, Sample{Workload: Versus, Variant: "links-rate-loopback", System: system, Size: kib,
			Round: round + 1, MsgsPerSec: rate})
	}
	return samples
}

func TestUpdatePage_ComparesFourShardsWithOneAndWithTheBase(t *testing.T) {
	samples := slices.Concat(linkTurns(shardsPrefix+"1", 6, 100), linkTurns(shardsPrefix+"4", 6, 350),
		linkTurns(releaseShardsPrefix+"1", 6, 200), linkTurns(releaseShardsPrefix+"4", 6, 175))
	page := updated(t, "perf.md", linksPage, samples)
	wantAll(t, strings.Join(strings.Fields(page), " "), "| 350 | 100 | 3.50 (3.50-3.50) | better |",
		"1 shard | msgs/s | 0.50 (0.50-0.50) | worse |", "4 shards | msgs/s | 2.00 (2.00-2.00) | better |")
}

func TestUpdatePage_RefusesAShortenedRunOfLinks(t *testing.T) {
	err := UpdatePage(tempPage(t, "perf.md", linksPage), &Environment{}, linkTurns(shardsPrefix+"1", 5, 100))
	if err == nil || !strings.Contains(err.Error(), "too few or too short turns") {
		t.Errorf("got %v", err)
	}
}

func TestSoakLinks_ATotalLimitBoundsTheRate(t *testing.T) {
	testsize.Soak(t)
	cfg := briefVersus(t, "links-rate-total", "links-quiet-total")
	cfg.Versus.Systems = []string{shardsPrefix + "4"}
	if s := checkVersus(t, cfg)[0]; s.MBPerSec > linkBytesPerSecond/1e6 {
		t.Errorf("the rate exceeds the link's: %s", s.brief())
	}
}

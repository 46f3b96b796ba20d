package broker

import (
	"fmt"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
)

// describeGrowth says what keeps retention or compaction from freeing space, and what they have lost.
func (s *source) describeGrowth(e *engine.Engine) []string {
	remarks := append(lossRemarks(e.Losses(), s.privateNames), s.describeHolds(e.RetentionHolds())...)
	return append(remarks, stallRemarks(e.CompactionStalls(), s.privateNames)...)
}

// stallRemarks names the first topics whose compaction is stalled. With privateNames it only counts them.
func stallRemarks(stalls []coord.CompactionStall, privateNames bool) (remarks []string) {
	for _, s := range stalls[:min(len(stalls), maxNamedHolds)] {
		remarks = append(remarks, fmt.Sprintf("compaction of topic %q is stalled: %s", s.Topic, s.Reason))
	}
	if len(stalls) > 0 && (privateNames || len(stalls) > maxNamedHolds) {
		return []string{fmt.Sprintf("topics whose compaction is stalled: %d; see /topics", len(stalls))}
	}
	return remarks
}

package admin

import (
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/stat"
)

// withVisibleGroups removes from topics the names of the consumer groups that f rejects. f may be nil.
func withVisibleGroups(topics []stat.Topic, f *coord.Filter) []stat.Topic {
	if f == nil {
		return topics
	}
	for i := range topics {
		topics[i] = topics[i].WithVisibleGroups(f.Keep)
	}
	return topics
}

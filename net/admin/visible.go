package admin

import "github.com/mortarmq/mortarmq/engine/coord"

// withVisibleGroups removes from topics the names of the consumer groups that f rejects. f may be nil.
func withVisibleGroups(topics []Topic, f *coord.Filter) []Topic {
	if f == nil {
		return topics
	}
	for i := range topics {
		topics[i] = topics[i].WithVisibleGroups(f.Keep)
	}
	return topics
}

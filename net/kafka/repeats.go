package kafka

import (
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// A request may name a topic or a partition twice. As in Kafka, the response has each one only once, at the position
// where it first appeared. Fetch uses a partition's last entry, and ListOffsets refuses the partition.
//
// Produce differs from Kafka on purpose: it stores and answers every entry. Kafka stores only the last one, but reports
// success.

// topicRef is how a request names a topic: by name or by id.
type topicRef struct {
	name string
	id   [16]byte
}

// firstAppearances records where the topics and partitions of one request first appeared.
type firstAppearances struct {
	topicPositions     map[topicRef]int
	partitionPositions map[partitionRef]int
}

// partitionRef identifies a partition in a request, by its topic's position in the request and its partition index.
type partitionRef struct {
	topicPosition int
	index         int32
}

var firstAppearancesPool = sync.Pool{New: func() any {
	return &firstAppearances{map[topicRef]int{}, map[partitionRef]int{}}
}}

func (p *firstAppearances) release() {
	clear(p.topicPositions)
	clear(p.partitionPositions)
	firstAppearancesPool.Put(p)
}

// recordFirstPosition returns the position at which key first appeared, according to the map seen. If key is new, it
// stores the parameter next as that position.
func recordFirstPosition[K comparable](seen map[K]int, key K, next int) int {
	if at, ok := seen[key]; ok {
		return at
	}
	seen[key] = next
	return next
}

// mergeRepeats rewrites topics in place, so that each topic and each partition appears only once. A repeated partition
// gets its last entry. describe returns a topic's name and its list of partitions, and index returns a partition's
// index. The result is the set of partitions that were repeated.
func mergeRepeats[T, P any](
	topics *[]T, describe func(*T) (topicRef, *[]P), index func(*P) int32,
) (repeated map[partitionRef]bool) {
	seen := firstAppearancesPool.Get().(*firstAppearances)
	defer seen.release()
	all := *topics
	*topics = all[:0]
	for i := range all {
		ref, list := describe(&all[i])
		entries, at := *list, recordFirstPosition(seen.topicPositions, ref, len(*topics))
		if at == len(*topics) {
			*list = entries[:0:len(entries)]
			*topics = append(*topics, all[i])
		}
		_, kept := describe(&(*topics)[at])
		for k := range entries {
			key := partitionRef{at, index(&entries[k])}
			if first := recordFirstPosition(seen.partitionPositions, key, len(*kept)); first < len(*kept) {
				if (*kept)[first] = entries[k]; repeated == nil {
					repeated = map[partitionRef]bool{}
				}
				repeated[key] = true
			} else {
				*kept = append(*kept, entries[k])
			}
		}
	}
	return repeated
}

func mergeFetchRepeats(req *kmsg.FetchRequest) {
	describe := func(t *kmsg.FetchRequestTopic) (topicRef, *[]kmsg.FetchRequestTopicPartition) {
		return topicRef{t.Topic, t.TopicID}, &t.Partitions
	}
	mergeRepeats(&req.Topics, describe, func(p *kmsg.FetchRequestTopicPartition) int32 { return p.Partition })
}

func mergeListOffsetsRepeats(req *kmsg.ListOffsetsRequest) (repeated map[partitionRef]bool) {
	describe := func(t *kmsg.ListOffsetsRequestTopic) (topicRef, *[]kmsg.ListOffsetsRequestTopicPartition) {
		return topicRef{name: t.Topic}, &t.Partitions
	}
	return mergeRepeats(&req.Topics, describe, func(p *kmsg.ListOffsetsRequestTopicPartition) int32 { return p.Partition })
}

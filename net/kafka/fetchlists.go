package kafka

import (
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/net/kafka/internal/record"
)

// keptFetchListLen is the capacity of the longest list of partitionFetch that a connection keeps while it is unused.
const keptFetchListLen = 8

// The memory that Fetch requests reuse.
var (
	// partitionFetchLists is for responseBuilder.partitionFetches. A list may move only while the engine has none of
	// its reads.
	partitionFetchLists listPool[partitionFetch]
	// resultPool is for sessionPartition.result, and resultLists for responseBuilder.reportedResults.
	resultPool  = sync.Pool{New: func() any { return new(kmsg.FetchResponseTopicPartition) }}
	resultLists listPool[kmsg.FetchResponseTopicPartition]
	// pieceLists and writeVectors are for a response while it is written.
	pieceLists   listPool[record.Piece]
	writeVectors listPool[[]byte]
)

// shrinkFetchList returns a list that has the same contents, and little unused capacity. It takes the old one over.
func shrinkFetchList(list []partitionFetch) []partitionFetch {
	if cap(list) <= max(2*len(list), keptFetchListLen) {
		return list
	}
	return partitionFetchLists.move(list, len(list))
}

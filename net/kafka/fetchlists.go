package kafka

import (
	"math/bits"
	"sync"
)

// keptFetchListLen is the capacity of the longest list of partitionFetch that a connection keeps while it is unused.
const keptFetchListLen = 8

// fetchListPools[i] holds zeroed lists with a capacity of at least 1<<i. Longer ones are left to the garbage collector.
var fetchListPools [14]sync.Pool

// growFetchList returns a list that has the same contents, and capacity for one more entry.
func growFetchList(list []partitionFetch) []partitionFetch {
	if len(list) < cap(list) {
		return list
	}
	return moveFetchList(list)
}

// shrinkFetchList returns a list that has the same contents, and little unused capacity.
func shrinkFetchList(list []partitionFetch) []partitionFetch {
	if cap(list) <= max(2*len(list), keptFetchListLen) {
		return list
	}
	return moveFetchList(list)
}

// moveFetchList copies a list into one whose capacity is the next higher power of two, and pools the old one. The engine
// must have finished the list's reads.
func moveFetchList(old []partitionFetch) (list []partitionFetch) {
	class := bits.Len(uint(len(old)))
	if class < len(fetchListPools) {
		if pooled, ok := fetchListPools[class].Get().(*[]partitionFetch); ok {
			list = *pooled
		}
	}
	if list == nil {
		list = make([]partitionFetch, 0, 1<<class)
	}
	list = append(list, old...)
	if class = bits.Len(uint(cap(old))) - 1; class >= 0 && class < len(fetchListPools) {
		clear(old)
		fetchListPools[class].Put(new(old[:0]))
	}
	return list
}

package kafka

import (
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/groups"
)

// readPartitionEnd implements api.Call.ReadPartitionEnd.
func readPartitionEnd(c *conn, t *port.Topic, partition int32) (end int64, ok bool) {
	e := partitionExtent{topic: t, partition: api.LocalPartition(t, partition)}
	c.readExtent(&e)
	return int64(e.lastSequence), e.errorCode == 0
}

// reportFetchOffsets tells lookups where a Fetch that has just been planned begins to read.
func reportFetchOffsets(c *conn, lookups *groups.Lookups) {
	for i := range c.fetcher.partitionFetches {
		p := &c.fetcher.partitionFetches[i]
		lookups.NoteFetch(&c.Call, p.read.Topic, p.partition.fetchParams.partition, p.partition.fetchParams.offset)
	}
}

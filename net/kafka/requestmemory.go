package kafka

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

// A request is charged for its size before it is read. A small one can still concern thousands of partitions, so the
// charge is raised once it is decoded.
const (
	// unchargedBytes is how much a request may use beyond its size without a further charge. Most requests stay below
	// it, and so take no further lock.
	unchargedBytes = 8 << 10
	// listedPartitionBytes is the memory of a partition in a request other than Produce and Fetch, with its result and
	// the encoding of that.
	listedPartitionBytes = 192
	// listingBytes is charged for a response whose size is unknown until it is built. It exceeds what the reserve
	// allows, so such requests wait while unread responses fill the budget.
	listingBytes = 2 * maxLightConnBytes
)

// estimateMemory returns the memory needed to serve a request, or 0 if its size is a good enough measure.
func (c *conn) estimateMemory(req kmsg.Request) int {
	partitions := 0
	switch req := req.(type) {
	case *kmsg.MetadataRequest:
		partitions = c.countDescribedPartitions(req)
	case *kmsg.ListOffsetsRequest:
		for _, t := range req.Topics {
			partitions += len(t.Partitions)
		}
	case *kmsg.OffsetForLeaderEpochRequest:
		for _, t := range req.Topics {
			partitions += len(t.Partitions)
		}
	case *kmsg.OffsetCommitRequest:
		for _, t := range req.Topics {
			partitions += len(t.Partitions)
		}
	case *kmsg.OffsetFetchRequest:
		partitions = countFetchedOffsets(req)
		if partitions == 0 { // it asks for all
			return listingBytes
		}
	case *kmsg.ListGroupsRequest, *kmsg.DescribeGroupsRequest, *kmsg.ConsumerGroupDescribeRequest,
		*kmsg.ShareGroupDescribeRequest, *kmsg.DescribeLogDirsRequest, *kmsg.ListTransactionsRequest:
		return listingBytes
	}
	return partitions * listedPartitionBytes
}

func countFetchedOffsets(req *kmsg.OffsetFetchRequest) (n int) {
	for _, t := range req.Topics {
		n += len(t.Partitions)
	}
	for _, g := range req.Groups {
		for _, t := range g.Topics {
			n += len(t.Partitions)
		}
	}
	return n
}

// countDescribedPartitions returns about how many partitions the response to req lists, by this node's metadata.
func (c *conn) countDescribedPartitions(req *kmsg.MetadataRequest) (n int) {
	if asksForAllTopics(req) {
		for _, t := range c.visibleTopics() {
			n += int(api.TotalPartitionCount(t))
		}
	}
	seen := map[*port.Topic]bool{}
	for _, asked := range req.Topics {
		name := c.s.topicNameCache.nameOfID(&c.Call, asked.TopicID)
		if name == "" && asked.Topic != nil {
			name = *asked.Topic
		}
		if t := c.visibleTopic(name); t != nil && !seen[t] {
			seen[t] = true
			n += int(api.TotalPartitionCount(t))
		}
	}
	return n
}

// growRequestMemory raises the current request's charge to n bytes. If that is more than maxLightConnBytes, it waits
// for them, and fails if the connection is cancelled meanwhile.
func (c *conn) growRequestMemory(n int) error {
	held := &c.requestMemory
	if n <= unchargedBytes || int64(n) <= held.bytes {
		return nil
	}
	if n <= maxLightConnBytes {
		held.settle(n)
		return nil
	}
	account := c.accounts[forDecodedRequests]
	if held.account == account {
		if held.resize(n) {
			return nil
		}
		held.release() // requests that kept a part of this budget could wait for each other
	}
	if !account.TryTake(int64(n)) {
		if err := account.Take(c.Context, int64(n)); err != nil {
			return err
		}
	}
	held.release()
	*held = reservation{account: account, bytes: int64(n)}
	return nil
}

// shrinkRequestMemory lowers the current request's charge to n bytes beyond its size.
func (c *conn) shrinkRequestMemory(n int) {
	c.requestMemory.resize(min(int(c.requestMemory.bytes), c.requestBytes+n))
}

// chargeAsResponse replaces the current request's charge with the n bytes that its response needs apart from records.
// They go to the budget of Fetch responses if that has space, so that a client that reads slowly holds up no request.
func (c *conn) chargeAsResponse(n int) {
	if n <= maxLightConnBytes {
		c.requestMemory.resize(min(int(c.requestMemory.bytes), n))
		return
	}
	c.requestMemory.release()
	response := &c.fetcher.reservedMemory
	response.account = c.accounts[forFetch]
	if !response.resize(int(response.bytes) + n) {
		c.requestMemory.account = c.accounts[forDecodedRequests]
		c.requestMemory.settle(n)
	}
}

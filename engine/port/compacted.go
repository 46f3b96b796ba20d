package port

// CompactedNoDelayText is the error text for a delayed message to a compacted topic. Such a message would hold back the
// compaction of its partition.
const CompactedNoDelayText = "a compacted topic takes no delayed messages: publish without a delay, or to another topic"

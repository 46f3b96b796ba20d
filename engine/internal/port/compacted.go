package port

// NoDelaysText refuses a delayed message, which would hold back the compaction of its partition.
const NoDelaysText = "a compacted topic takes no delayed messages: publish without a delay, or to another topic"

package kafka

// oversizedBatches remembers, by partition, a batch that was read but did not fit in the response.
//
// A batch above the consumer's size limit is sent only as the first batch of a response, so only one partition with
// such batches advances per request. Without this record, each request would read the next batch of every other such
// partition, only to drop it again.
type oversizedBatches map[partitionKey]oversizedBatch

// oversizedBatch records that the batch at a sequence is larger than exceededBytes.
type oversizedBatch struct {
	sequence      uint64
	exceededBytes int
}

// record notes that the batch at p's position did not fit in limit bytes.
func (o oversizedBatches) record(p *partitionFetch, limit int) {
	if len(o) >= maxSessionPartitions {
		clear(o)
	}
	o[p.key()] = oversizedBatch{p.read.From, limit}
}

// lookUp returns the size that the batch at p's position is known to exceed, if there is an entry for it. It deletes
// the partition's entry if that is for another position.
func (o oversizedBatches) lookUp(p *partitionFetch) (exceededBytes int, noted bool) {
	batch, noted := o[p.key()]
	if noted && batch.sequence != p.read.From {
		delete(o, p.key())
		return 0, false
	}
	return batch.exceededBytes, noted
}

package kafka

// oversizedBatches remembers, by partition, a batch that a connection has read and had no room for.
//
// A batch above the consumer's limit is sent only at the start of a response, so one partition advances at a time.
// Without this, each request would read the next batch of all the others and drop it again.
type oversizedBatches map[partitionKey]oversizedBatch

// oversizedBatch says that the batch at a sequence needs more than room bytes.
type oversizedBatch struct {
	sequence uint64
	room     int
}

// note records that the batch at p's position did not fit in room bytes.
func (o oversizedBatches) note(p *fetchPart, room int) {
	if len(o) >= maxSessionPartitions {
		clear(o)
	}
	o[p.key()] = oversizedBatch{p.read.From, room}
}

// at returns the room that was too little for the batch at p's position, if it has been noted.
func (o oversizedBatches) at(p *fetchPart) (room int, noted bool) {
	batch, noted := o[p.key()]
	if noted && batch.sequence != p.read.From {
		delete(o, p.key())
		return 0, false
	}
	return batch.room, noted
}

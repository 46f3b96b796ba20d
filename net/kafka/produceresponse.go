package kafka

import (
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// encodedProduceResultBytes is the most that a partition without an error takes in a Produce response.
const encodedProduceResultBytes = 36

var (
	produceResponsePool = sync.Pool{New: func() any { return new(produceResponse) }}
	produceTopicLists   listPool[kmsg.ProduceResponseTopic]
	produceResultLists  listPool[kmsg.ProduceResponseTopicPartition]
)

// produceResponse is a Produce response in reused memory.
type produceResponse struct {
	kmsg.ProduceResponse
	// results has the partitions of all topics. It never grows, because the topics point into it.
	results []kmsg.ProduceResponseTopicPartition
}

// newProduceResponse returns an empty response for the given number of partitions. The caller must release it.
func newProduceResponse(partitions int) *produceResponse {
	r := produceResponsePool.Get().(*produceResponse)
	r.Default()
	r.results = produceResultLists.get(partitions)
	return r
}

// add appends the result of a partition. Consecutive ones of the same topic share its entry.
func (r *produceResponse) add(topic string, result kmsg.ProduceResponseTopicPartition) {
	if n := len(r.Topics); n == 0 || r.Topics[n-1].Topic != topic {
		r.Topics = append(produceTopicLists.grow(r.Topics, 1), kmsg.ProduceResponseTopic{Topic: topic})
	}
	r.results = append(r.results, result)
	t := &r.Topics[len(r.Topics)-1]
	t.Partitions = r.results[len(r.results)-len(t.Partitions)-1:]
}

// appendTo encodes the response at the end of buf, and returns buf or the buffer that replaces it; see growBuffer.
func (r *produceResponse) appendTo(buf *[]byte, h requestHeader) *[]byte {
	const typicalOverheadBytes = 128 // the header and a topic
	buf = growBuffer(buf, typicalOverheadBytes+len(r.results)*encodedProduceResultBytes)
	*buf = appendResponse(*buf, h, &r.ProduceResponse)
	return buf
}

// release frees the response's memory. The response must not be used again.
func (r *produceResponse) release() {
	produceTopicLists.put(r.Topics)
	produceResultLists.put(r.results)
	*r = produceResponse{}
	produceResponsePool.Put(r)
}

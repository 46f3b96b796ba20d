//go:build interop

package differential

import "github.com/twmb/franz-go/pkg/kmsg"

// lookUpOddTimestamps looks up times in partitions that have few timestamps, or none. Random moves seldom do.
func (r *run) lookUpOddTimestamps() {
	const largestTimestamp, firstVersion = -3, 7
	in := partition{r.scratchTopic(nil), 0}
	for _, timeMs := range []int64{-1, -1, 0, baseTime, 1, baseTime} {
		r.produceOdd(in, oddBatch{edit: editDraft(func(d *draft) {
			d.records, d.NumRecords, d.LastOffsetDelta = d.records[:1], 1, 0
			d.FirstTimestamp, d.MaxTimestamp = timeMs, timeMs
		})})
		for _, asked := range []int64{largestTimestamp, 0, 1} {
			req := since(r, firstVersion, kmsg.NewPtrListOffsetsRequest())
			lookup := []kmsg.ListOffsetsRequestTopicPartition{{CurrentLeaderEpoch: -1, Timestamp: asked}}
			req.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: in.topic.name, Partitions: lookup}}
			r.ask(req)
		}
	}
}

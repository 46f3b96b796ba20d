package admin

import "github.com/mortarmq/mortarmq/engine/coord"

var (
	dedupIDs      = gauge("dedup_ids", "Message ids that are held so that a repeated publish stores nothing.")
	topicDedupIDs = gauge("topic_dedup_ids", "Message ids that a topic holds so that a repeat stores nothing.", "topic")
	dedupUsage    = gauge("dedup_table_usage_ratio",
		"Ids that the fullest shard holds, as a fraction of its limit. From 1 on, only small topics can add ids.")
	dedupDuplicates = counter("dedup_duplicates_total", "Messages that were not stored because their id was held.")
	dedupRefused    = counter("dedup_refused_total", "Messages that were refused because the table of ids was full.")
	cancellations   = counter("cancellations_total", "Messages that were cancelled.")
	cancelUsage     = gauge("cancel_table_usage_ratio",
		"Size of the fullest shard's table of cancelled messages, as a fraction of its limit.")
)

func (e *emitter) dedupAndCancel(s *coord.JobStats) {
	e.emit(dedupIDs, float64(s.IDs))
	e.emit(dedupUsage, s.IDTableUsage)
	e.emit(dedupDuplicates, float64(s.Duplicates))
	e.emit(dedupRefused, float64(s.RefusedIDs))
	e.emit(cancellations, float64(s.Cancellations))
	e.emit(cancelUsage, s.CancelTableUsage)
}

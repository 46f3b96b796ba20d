package history

import "context"

const incrementalFetchMetric = "mortarmq_kafka_incremental_fetches_total"

// countIncrementalFetches shows that the franz-go and Java consumers use fetch sessions. A broker's count begins at its
// latest start.
func (r *run) countIncrementalFetches(ctx context.Context) {
	r.provoke(ctx, incrementalFetches, func() bool { return r.site.sum(incrementalFetchMetric) > 0 })
	r.count(incrementalFetches, int(r.site.sum(incrementalFetchMetric)))
}

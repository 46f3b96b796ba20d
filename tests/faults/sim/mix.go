package sim

// mix is the configuration and the optional workloads of a run.
type mix struct {
	// previousLevel: the cluster starts at the previous release's feature level, and not at the newest.
	previousLevel bool
	// reuse: there are so few topic ids that most optional topics do not fit.
	reuse bool

	victim, smallDisks, scrubs                            bool
	jobs, aging, search, transactions, compaction, resize bool
	kafka, steady, queues, workers                        bool
	// clocks: clock faults are frequent, and some limits outlast the run.
	clocks bool
	// imports: a topic with gap records is copied from Kafka.
	imports bool
	// operator: an operator retries and dead-letters the failed jobs of a group.
	operator bool
	// flood: bursts of other topics saturate the shards.
	flood bool
}

// drawMix chooses the mix of a seed. What depends on the seed's remainders can be searched for by a stride.
func (w *world) drawMix() mix {
	kind, imports := w.rng.IntN(5), w.seed%importRuns == importSeed
	return mix{
		reuse: kind == 1 && !imports, previousLevel: w.chance(0.3),
		victim: w.chance(0.5), smallDisks: w.chance(0.3), scrubs: w.chance(0.15),
		jobs: w.chance(0.5), aging: w.chance(0.3) || w.timers, search: w.chance(0.4), transactions: w.chance(0.5),
		compaction: w.seed%compactionRuns == compactionSeed, resize: resizes(w.seed),
		kafka: w.seed%kafkaRuns == kafkaSeed, steady: w.seed%steadyRuns == steadyRuns-1,
		queues: w.seed%queueRuns == queueSeed, workers: w.seed%workerRuns == workerSeed,
		flood:  w.seed%floodRuns == floodSeed,
		clocks: w.chance(0.15), imports: imports, operator: w.seed%operatorRuns == operatorSeed,
	}
}

package sim

import "time"

// In one of deferralRuns runs the nodes defer and spread the writeback of two streams as they would that of thousands
// (engine.Options.TinySlices). The usual checks apply.
const deferralRuns, deferralSeed = 13, 5

// longestIdleDeferral is how soon after the last commit everything has been written back.
const longestIdleDeferral = 6 * time.Second

const writebackSpread = "writeback spread over time"

func (w *world) defersWriteback() bool { return w.seed%deferralRuns == deferralSeed }

package diagnosis

import "time"

const longerLeaseRemedy = " If that cannot be avoided, raise lease_ms."

// LeaseCounters describes how often a node's leader lease has expired.
type LeaseCounters struct {
	LeaseUs     int64  `json:"lease_us" doc:"The node's lease_ms"`
	Expirations uint64 `json:"expirations" doc:"How often the lease expired while the node served"`
	PausedUs    int64  `json:"paused_us" doc:"The total length of the node's own pauses that caused that"`
}

// leaseInterval is what happened to a node's lease between two readings.
type leaseInterval struct {
	lease, paused time.Duration
	expired       bool
}

func leaseBetween(before, after *LeaseCounters) leaseInterval {
	if before == nil || after == nil {
		return leaseInterval{}
	}
	return leaseInterval{
		lease: micros(after.LeaseUs), paused: micros(after.PausedUs - before.PausedUs),
		expired: after.Expirations > before.Expirations,
	}
}

// findLeasePause names a pause that has cost a leader its lease, whether or not another node then took over.
func (e *evidence) findLeasePause() *finding {
	for _, v := range e.nodes {
		if !v.lease.expired || v.lease.paused == 0 {
			continue
		}
		const lost = "did not run for %s, so its leader lease of %s expired and writes were interrupted"
		if s := v.cpu.shortage(); s != nil && s.severe {
			return findingAt(CauseCPU, v.nodeID, s.remedy+longerLeaseRemedy, lost+". It %s",
				text(v.lease.paused), text(v.lease.lease), s.phrase)
		}
		return findingAt(CauseCPU, v.nodeID, pauseRemedy+longerLeaseRemedy, lost,
			text(v.lease.paused), text(v.lease.lease))
	}
	return nil
}

// findUnrenewedLease names a lease that expired although its leader kept running. It blames a follower that paused, and
// otherwise the network, unless a node is missing.
func (e *evidence) findUnrenewedLease() *finding {
	for _, v := range e.nodes {
		if !v.lease.expired {
			continue
		}
		for _, other := range e.nodes {
			if other != v && other.paused > 0 {
				return findingAt(CauseFollower, other.nodeID, pauseRemedy+longerLeaseRemedy,
					"did not run for %s, so node %d's leader lease of %s expired",
					text(other.paused), v.nodeID, text(v.lease.lease))
			}
		}
		if len(e.nodes) == e.nodeCount && !v.writeHangs && v.flush.Quantile(1) < v.lease.lease {
			return findingAt(CauseNetwork, v.nodeID, networkRemedy+longerLeaseRemedy,
				"lost its leader lease of %s, because no follower renewed it in time", text(v.lease.lease))
		}
	}
	return nil
}

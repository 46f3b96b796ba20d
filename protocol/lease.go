package protocol

// SubFlagSilent, with BATCHES, says that a job may keep a member of a work queue from sending anything. The member and
// its connection may then stay silent for the group's lease, at most MaxSilenceMs. It gets no new messages once it has
// been silent for 10 s. The flag needs FeatureJobs, and has no effect in other groups.
const SubFlagSilent uint16 = 1 << 15

// MaxSilenceMs bounds the silence of a member with SubFlagSilent.
const MaxSilenceMs = 5 * 60 * 1000

// Lease is LEASE, which tells a subscription with SubFlagLeases its group's lease. It follows the response to SUB and
// every change of the setting, and precedes the deliveries that it applies to. It has no response.
type Lease struct {
	SubscriptionID uint16
	LeaseMs        uint32 // at least 1
}

// AppendFrame appends the whole LEASE frame.
func (m *Lease) AppendFrame(dst []byte) []byte {
	return be.AppendUint32(be.AppendUint16(appendHeader(dst, OpLease, 2+4), m.SubscriptionID), m.LeaseMs)
}

// Decode reads a LEASE payload.
func (m *Lease) Decode(payload []byte) error {
	r := reader{b: payload, op: OpLease}
	m.SubscriptionID, m.LeaseMs = r.u16("subscription_id"), r.within("lease_ms", 1, 1<<32-1)
	return r.end()
}

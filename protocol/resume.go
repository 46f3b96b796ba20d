package protocol

// FeatureResume offers SubFlagHosted, SubFlagResume, AckFlagResume and NackFlagLost.
const FeatureResume Features = 1 << 23

const (
	// SubFlagHosted, with BATCHES, says that a gateway holds the membership for a worker. The gateway reports the
	// worker's failures, so the loss of this connection and an expired lease use no attempt.
	SubFlagHosted uint16 = 1 << 13
	// SubFlagResume, with BATCHES, says that a member of a shared group has deliveries from an earlier leader. It sends
	// CREDIT SET once it has the responses to its ACKs with AckFlagResume.
	SubFlagResume uint16 = 1 << 14

	// AckFlagResume, with PROGRESS, asks for a lease on a delivery from an earlier leader, under the same delivery id.
	// That lease uses no credit.
	AckFlagResume uint16 = 1 << 2

	// NackFlagLost says that the worker vanished. The failure is recorded as a lost connection, or with NackRetryNow as
	// an expired lease.
	NackFlagLost uint16 = 1 << 3
)

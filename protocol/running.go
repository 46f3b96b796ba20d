package protocol

import (
	"fmt"
	"math"
)

// RunningMessage is a message that a consumer has.
type RunningMessage struct {
	Partition uint16
	Sequence  uint64
	Attempt   uint16
	// Member is 0 for a lease that has outlasted its member, and Client is then empty.
	Member uint64
	// LeaseUntilMs is when the lease expires unless it is renewed, in Unix milliseconds.
	LeaseUntilMs uint64
	// Client is the name that the member's client gives itself, of at most 255 bytes.
	Client string
}

const runningMessageLen = 2 + 8 + 2 + 8 + 8 + 1

// RunningResult is the OK result of RETRIES with RetriesRunning.
//
//	messages u64 | more u8 | count u16 |
//	count times: partition u16 | sequence u64 | attempt u16 | member u64 | lease_until_ms u64 | client_len u8 | client
type RunningResult struct {
	// Messages counts all that are running in the selected partitions.
	Messages uint64
	// More reports that messages follow those in List, which is ordered by partition and sequence.
	More bool
	List []RunningMessage
}

// AppendOK appends the whole OK frame.
func (m *RunningResult) AppendOK(dst []byte) []byte {
	must(OpRetries, "list", len(m.List), MaxListedRetries)
	size := 8 + 1 + 2
	for i := range m.List {
		must(OpRetries, "client", len(m.List[i].Client), math.MaxUint8)
		size += runningMessageLen + len(m.List[i].Client)
	}
	dst = be.AppendUint64(appendOKHeader(dst, OpRetries, size), m.Messages)
	dst = be.AppendUint16(appendBool(dst, m.More), uint16(len(m.List)))
	for i := range m.List {
		msg := &m.List[i]
		dst = be.AppendUint64(be.AppendUint16(dst, msg.Partition), msg.Sequence)
		dst = be.AppendUint64(be.AppendUint16(dst, msg.Attempt), msg.Member)
		dst = appendString8(be.AppendUint64(dst, msg.LeaseUntilMs), "client", msg.Client)
	}
	return dst
}

// Decode reads the result.
func (m *RunningResult) Decode(result []byte) error {
	r := reader{b: result, op: OpRetries, result: true}
	*m = RunningResult{Messages: r.u64("messages"), More: r.atMost("more", 1) == 1}
	count := int(r.u16("count"))
	if count > MaxListedRetries {
		r.fail("count", r.off-2, fmt.Sprintf("is %d, outside 0..%d", count, MaxListedRetries))
	}
	for ; count > 0 && r.err == nil; count-- {
		m.List = append(m.List, RunningMessage{
			Partition: r.u16("partition"), Sequence: r.u64("sequence"), Attempt: r.u16("attempt"),
			Member: r.u64("member"), LeaseUntilMs: r.u64("lease_until_ms"), Client: r.string8("client"),
		})
	}
	return r.end()
}

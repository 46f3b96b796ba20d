package delivery

import "sync/atomic"

const (
	// deliveryIDEpochBits is how many of a delivery id's top bits hold the leader epoch.
	deliveryIDEpochBits = 24
	// deliveryIDBlockSize is how many ids a loop takes from the shared counter at once. One block is enough for any
	// single frame.
	deliveryIDBlockSize = 1 << 20
)

// deliveryIDIssuer issues one loop's delivery ids. They are unique in the broker. They also rise within a loop, which
// cumulative ACKs require. Both remain true if the counter overflows into the epoch's bits.
type deliveryIDIssuer struct {
	lastBlockEnd           *atomic.Uint64 // the counter that all loops share: the end of the latest block taken
	state                  *State
	lastIssuedID, blockEnd uint64 // the last id issued, and the end of its block
}

// take returns the first of count consecutive ids.
func (x *deliveryIDIssuer) take(count uint32) uint64 {
	if x.lastIssuedID+uint64(count) > x.blockEnd {
		x.blockEnd = x.lastBlockEnd.Add(deliveryIDBlockSize)
		x.lastIssuedID = x.blockEnd - deliveryIDBlockSize
	}
	first := x.lastIssuedID + 1
	x.lastIssuedID += uint64(count)
	return uint64(x.state.Epoch)<<(64-deliveryIDEpochBits) + first
}

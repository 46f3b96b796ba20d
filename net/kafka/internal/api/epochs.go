package api

import "github.com/mortarmq/mortarmq/engine/port"

// UnknownEpoch is the leader epoch that a response states if the broker does not know the right one.
const UnknownEpoch = -1

// EpochOfStoredOffset returns the leader epoch to state with an offset of t at which records may already be stored,
// without reading them. Clients order positions by epoch first, and drop the commits for records whose epoch is below
// their position's. So the current epoch is right only if the topic has no older records.
func (c *Call) EpochOfStoredOffset(t *port.Topic) int32 {
	if t.CreatedEpoch == c.View.Epoch {
		return int32(c.LeaderEpoch())
	}
	return UnknownEpoch
}

package coord

import (
	"fmt"
	"maps"
	"slices"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/protocol"
)

// A MSG frame cannot carry a key above protocol.MaxKeyLen, so a topic that allows such keys has only subscriptions that take batches.

// checkKeyLimit returns an error if s could not be sent every message of its topic.
func checkKeyLimit(t *metadata.Topic, s *subscription) error {
	if s.Batches || t.Settings.KeyLimit() <= protocol.MaxKeyLen {
		return nil
	}
	return fmt.Errorf("topic %.64q allows keys of %d bytes (max_key_bytes), which protocol version 1 cannot deliver: upgrade the client: %w",
		t.Name, t.Settings.KeyLimit(), protocol.CodeKeysTooLong)
}

// enforceKeyLimit ends the subscriptions that the settings of t rule out. It runs in the same pause as the change, before a long key can
// reach a delivery loop.
func (c *Coordinator) enforceKeyLimit(t *metadata.Topic) {
	for _, handle := range slices.Sorted(maps.Keys(c.byHandle)) {
		s := c.byHandle[handle]
		if s == nil || s.Topic != t.ID {
			continue
		}
		if err := checkKeyLimit(t, s); err != nil && !s.open {
			c.refuseJoiner(handle, err)
		} else if err != nil {
			c.endSub(s, protocol.CodeKeysTooLong, port.ErrorText(err, protocol.CodeKeysTooLong), true)
			if h := c.groups.byID[s.Group]; h != nil {
				c.step(h, groupSessionClosed(handle))
			}
		}
	}
}

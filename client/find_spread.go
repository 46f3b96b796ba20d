package client

import (
	"context"
	"errors"
)

// searchPlacementProgress identifies the share that the search of a spread topic has reached. In a continuation token
// it follows the findPosition.
type searchPlacementProgress struct {
	Route uint64 // the route's id; 0 on a plain topic
	Share uint16
}

// searchPlacements continues the search through the shares in order. It fails at the first one that does not respond.
func (f *finder) searchPlacements(ctx context.Context, c *Client, route *Route) error {
	global := f.opts.Partitions
	if err := checkPartitions(global, route.Partitions()); err != nil {
		return err
	}
	if f.opts.Continue != "" &&
		(f.placementProgress.Route != route.ID || int(f.placementProgress.Share) >= len(route.Shares)) {
		return errTokenMismatch
	}
	var skipped map[int]bool
	if len(global) == 0 {
		skipped = c.skippableDeadLetterPlacements(ctx, route)
	}
	searched := f.opts.Continue != "" || len(global) > 0
	for f.placementProgress.Route = route.ID; int(f.placementProgress.Share) <
		len(route.Shares); f.placementProgress.Share, f.position = f.placementProgress.Share+1, (findPosition{}) {
		i, wanted := int(f.placementProgress.Share), false
		f.opts.Partitions, wanted = localPartitions(global, route, i)
		if !wanted || skipped[i] {
			continue
		}
		if f.reachedLimit() {
			f.setContinueToken()
			return nil
		}
		f.placementPartitionBase = uint16(route.FirstPartition(i))
		share, err := c.ShareClient(route.Shares[i])
		if err == nil {
			err = share.withReadConn(ctx, route.Topic, f.searchOnConn)
		}
		switch {
		case errors.Is(err, ErrUnknownTopic) && isDeadLetterTopic(route.Topic):
			continue
		case err != nil:
			return &ShareError{Group: route.Shares[i].Group, Err: err}
		case f.argumentErr != nil || f.result.Continue != "":
			return nil
		}
		searched = true
	}
	if !searched {
		return errNoDeadLetterTopic
	}
	return nil
}

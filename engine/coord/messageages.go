package coord

import (
	"context"

	"github.com/mortarmq/mortarmq/engine/delivery"
	"github.com/mortarmq/mortarmq/internal/stat"
)

// Position is a sequence in a partition.
type Position = delivery.Position

// FindMessageAges returns the age of the first visible message at or after each position. It may take seconds, because
// the rate of its reads is limited. On a follower, every search fails. The caller must not modify positions afterwards.
func (c *Coordinator) FindMessageAges(ctx context.Context, positions []Position) ([]stat.MessageAge, error) {
	return c.loops.FindMessageAges(ctx, positions)
}

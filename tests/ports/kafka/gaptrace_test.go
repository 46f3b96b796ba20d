package kafka

import (
	"errors"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestGaps_ATraceFindsNoMessageInThem(t *testing.T) {
	t.Parallel()
	b := startBroker(t, nil)
	offsets, end := b.dial(t).importGaps()
	c := site.Dial(t, b.Addrs())
	trace := func(offset int64) (client.MessageTrace, error) {
		return c.Trace(b.ctx, shareTopic, 0, uint64(offset+1), client.TraceOptions{})
	}
	for _, offset := range []int64{0, offsets[0] - 1, offsets[0] + 1, offsets[1] + 2000, end - 1} {
		if got, err := trace(offset); !errors.Is(err, client.ErrNoSuchMessage) {
			t.Errorf("offset %d: got %+v and %v", offset, got, err)
		}
	}
	if got, err := trace(offsets[1]); err != nil || got.Removed {
		t.Errorf("a message between gaps: got %+v and %v", got, err)
	}
}

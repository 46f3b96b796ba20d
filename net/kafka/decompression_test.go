package kafka

import (
	"testing"

	"github.com/mortarmq/mortarmq/internal/budget"
)

func TestDecompressionSlots_FollowThePlannedMemory(t *testing.T) {
	pool := budget.NewPool(0, nil)
	slots := newDecompressionSlots(pool)
	for _, want := range []int{4, 1, maxConcurrentInflates} {
		pool.SetPlannedSize(int64(want) * poolBytesPerSlot)
		<-slots.take(1 << 20)
		if free := cap(slots.shared) - len(slots.shared); free != want {
			t.Errorf("%d slots are free, want %d", free, want)
		}
	}
}

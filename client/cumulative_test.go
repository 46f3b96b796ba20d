package client

import (
	"math"
	"testing"
)

func TestUnsettled_RecoversFromOverflow(t *testing.T) {
	const last = maxAckBlockers + 10
	var u ackBlockerSet
	for seq := range uint64(last) {
		u.onDeliveryEnded(seq+1, false)
	}
	u.floorValidUpTo = math.MaxUint64
	u.applyAckFloor(last - 1)
	if !u.nonEmpty() {
		t.Error("a message above the floor was forgotten")
	}
	u.applyAckFloor(last)
	if u.nonEmpty() {
		t.Error("messages remain below the floor")
	}
}

func TestUnsettled_IgnoresAFloorFromBeforeAReset(t *testing.T) {
	u := ackBlockerSet{highestDelivered: 100, floorValidUpTo: math.MaxUint64}
	u.onDelivered(5, 5)
	u.applyAckFloor(100)
	if !u.nonEmpty() {
		t.Error("a message that arrived after the floor was requested was forgotten")
	}
}

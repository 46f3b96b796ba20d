package client

import (
	"math"
	"testing"
)

func TestUnsettled_RecoversFromOverflow(t *testing.T) {
	const last = maxUnsettled + 10
	var u unsettled
	for seq := range uint64(last) {
		u.ended(seq+1, false)
	}
	u.trusted = math.MaxUint64
	if u.settle(last - 1); !u.any() {
		t.Error("a message above the floor was forgotten")
	}
	if u.settle(last); u.any() {
		t.Error("messages remain below the floor")
	}
}

func TestUnsettled_IgnoresAFloorFromBeforeAReset(t *testing.T) {
	u := unsettled{highest: 100, trusted: math.MaxUint64}
	u.arrived(5, 5)
	if u.settle(100); !u.any() {
		t.Error("a message that arrived after the floor was requested was forgotten")
	}
}

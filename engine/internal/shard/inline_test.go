package shard

import (
	"testing"
	"time"
)

func TestLend_OneSlowWriteIsForgiven(t *testing.T) {
	var d inlineDisk
	for range 10 {
		d.account(0, 100*time.Microsecond)
	}
	d.account(0, time.Minute)
	if d.pausedUntil != 0 {
		t.Error("the lending rests after one slow write")
	}
	for range 3 {
		d.account(time.Second, 2*time.Millisecond)
	}
	if d.pausedUntil == 0 {
		t.Error("it does not after several")
	}
}

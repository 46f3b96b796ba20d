package wal

import "testing"

func TestCopiedRecords_LimitATrimOnlyUntilTheyAreFlushed(t *testing.T) {
	const trimPoint = 100
	var c copiedRecords
	want := func(when string, oldest, limit Sequence) {
		t.Helper()
		if got := c.limitTrim(oldest, trimPoint); got != limit {
			t.Errorf("%s, the trim ends at %d, want %d", when, got, limit)
		}
	}
	c.setRange(5, 10, 1)
	want("before a flush", 1, 5)
	want("if the copied records are already gone", 10, trimPoint)
	c.setRange(5, 20, 2)
	c.setRange(5, 30, 3)
	c.onFlushed(2)
	want("while copying continues", 1, 10)
	c.setRange(5, 30, 4) // a later trim that copies nothing
	c.onFlushed(3)
	want("after the last flush", 1, trimPoint)
	c.setRange(5, 40, 5)
	want("after another copy", 1, 30)
	c.setRange(5, 0, 6)
	want("after a purge of the copies", 1, trimPoint)
}

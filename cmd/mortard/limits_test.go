package main

import "testing"

func TestFileBudget_AddsUp(t *testing.T) {
	for _, c := range []struct {
		config        Config
		limit, shards int
		want          fileBudget
	}{
		{Default(), 1024, 1, fileBudget{166, 128, 730}},
		{Default(), 1024, 4, fileBudget{502, 256, 266}},
		{Default(), 65536, 1, fileBudget{166, 8192, 57178}},
		{clusterConfig(), 65536, 1, fileBudget{246, 8192, 57098}},
		{Default(), maxFileLimit, 1, fileBudget{166, 1 << 17, 4063066}},
	} {
		c.config.EventLoops = 1
		if got := c.config.fileBudget(c.limit, c.shards); got != c.want || got.total() != c.limit {
			t.Errorf("limit %d, %d shards: got %+v, want %+v", c.limit, c.shards, got, c.want)
		}
	}
	c := Default()
	c.EventLoops = 1
	if got, want := c.fileBudget(100, 1), (fileBudget{166, 64, minClientFiles}); got != want {
		t.Errorf("under a limit that is too low: got %+v, want %+v", got, want)
	}
}

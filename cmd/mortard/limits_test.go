package main

import "testing"

func TestFileBudget_AddsUp(t *testing.T) {
	for _, c := range []struct {
		config        Config
		limit, shards int
		want          fileBudget
	}{
		{Default(), 1024, 1, fileBudget{148, 128, 748}},
		{Default(), 1024, 4, fileBudget{436, 256, 332}},
		{Default(), 65536, 1, fileBudget{148, 8192, 57196}},
		{clusterConfig(), 65536, 1, fileBudget{228, 8192, 57116}},
		{Default(), maxFileLimit, 1, fileBudget{148, 1 << 17, 4063084}},
	} {
		if got := c.config.fileBudget(c.limit, c.shards); got != c.want || got.total() != c.limit {
			t.Errorf("limit %d, %d shards: got %+v, want %+v", c.limit, c.shards, got, c.want)
		}
	}
	c := Default()
	if got, want := c.fileBudget(100, 1), (fileBudget{148, 64, minClientFiles}); got != want {
		t.Errorf("under a limit that is too low: got %+v, want %+v", got, want)
	}
}

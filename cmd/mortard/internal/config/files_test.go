package config

import "testing"

func TestFileBudget_AddsUp(t *testing.T) {
	for _, c := range []struct {
		config        Config
		limit, shards int
		want          FileBudget
	}{
		{Default(), 1024, 1, FileBudget{151, 128, 128, 617}},
		{Default(), 1024, 4, FileBudget{487, 256, 128, 153}},
		{Default(), 65536, 1, FileBudget{151, 8192, 1024, 56169}},
		{clusterConfig(), 65536, 1, FileBudget{231, 8192, 1024, 56089}},
		{Default(), maxFileLimit, 1, FileBudget{151, 1 << 17, 1024, 4062057}},
	} {
		c.config.EventLoops = 1
		if got := c.config.FileBudget(c.limit, c.shards); got != c.want || got.Total() != c.limit {
			t.Errorf("limit %d, %d shards: got %+v, want %+v", c.limit, c.shards, got, c.want)
		}
	}
	c := Default()
	c.EventLoops = 1
	if got, want := c.FileBudget(100, 1), (FileBudget{151, 64, minAdminFiles, minClientFiles}); got != want {
		t.Errorf("under a limit that is too low: got %+v, want %+v", got, want)
	}
}

package config

import "testing"

func TestFileBudget_AddsUp(t *testing.T) {
	for _, c := range []struct {
		config        Config
		limit, shards int
		want          FileBudget
	}{
		{Default(), 1024, 1, FileBudget{150, 128, 128, 618}},
		{Default(), 1024, 4, FileBudget{486, 256, 128, 154}},
		{Default(), 65536, 1, FileBudget{150, 8192, 1024, 56170}},
		{clusterConfig(), 65536, 1, FileBudget{230, 8192, 1024, 56090}},
		{Default(), maxFileLimit, 1, FileBudget{150, 1 << 17, 1024, 4062058}},
	} {
		c.config.EventLoops = 1
		if got := c.config.FileBudget(c.limit, c.shards); got != c.want || got.Total() != c.limit {
			t.Errorf("limit %d, %d shards: got %+v, want %+v", c.limit, c.shards, got, c.want)
		}
	}
	c := Default()
	c.EventLoops = 1
	if got, want := c.FileBudget(100, 1), (FileBudget{150, 64, minAdminFiles, minClientFiles}); got != want {
		t.Errorf("under a limit that is too low: got %+v, want %+v", got, want)
	}
}

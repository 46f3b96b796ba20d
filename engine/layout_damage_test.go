package engine

import (
	"strings"
	"testing"
)

func TestOpenLayout_RefusesACountThatHidesAShard(t *testing.T) {
	t.Parallel()
	o := testOptions(t.TempDir())
	o.Shards = 2
	mustClose(t, mustOpen(t, o))
	if err := writeLayout(o.DataDir, newLayout(1, 1)); err != nil {
		t.Fatal(err)
	}
	if _, err := openLayout(o.DataDir, 0, 1); err == nil || !strings.Contains(err.Error(), "the data of 2 shards") {
		t.Errorf("got %v", err)
	}
}

package engine

import (
	"strings"
	"testing"
)

func TestOpenLayout_RefusesACountThatHidesAShard(t *testing.T) {
	t.Parallel()
	o := SmallOptions(t.TempDir())
	o.Shards = 2
	MustClose(t, MustOpen(t, o))
	if err := WriteLayout(o.DataDir, NewLayout(1, 1)); err != nil {
		t.Fatal(err)
	}
	if _, err := OpenLayout(o.DataDir, 0, 1); err == nil || !strings.Contains(err.Error(), "the data of 2 shards") {
		t.Errorf("got %v", err)
	}
}

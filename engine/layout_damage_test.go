package engine_test

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
)

func TestOpenLayout_RefusesACountThatHidesAShard(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	o.Shards = 2
	enginetest.MustClose(t, enginetest.MustOpen(t, o))
	if err := engine.WriteLayout(o.DataDir, engine.NewLayout(1, 1)); err != nil {
		t.Fatal(err)
	}
	if _, err := engine.OpenLayout(o.DataDir, 0, 1); err == nil || !strings.Contains(err.Error(), "the data of 2 shards") {
		t.Errorf("got %v", err)
	}
}

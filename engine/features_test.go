package engine_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/internal/feature"
)

func TestLevel_IsRaisedInPlaceOnAFullDisk(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	path := filepath.Join(o.DataDir, engine.LayoutFile)
	if err := errors.Join(
		os.WriteFile(path, []byte(`{"format":1,"journals":1}`+"\n"), 0o600),
		os.Symlink("/dev/full", path+".tmp"), // writing a replacement fails with ENOSPC
	); err != nil {
		t.Fatal(err)
	}
	before, _ := os.Stat(path)
	e := enginetest.MustOpen(t, o)
	first, committed := e.Handshake(), e.View().Registry.FeatureLevel()
	enginetest.MustClose(t, e)
	if after, _ := os.Stat(path); !os.SameFile(before, after) {
		t.Error("the file was replaced")
	}
	e = enginetest.MustOpen(t, o)
	defer enginetest.MustClose(t, e)
	if committed != uint16(feature.Oldest) || first.ClusterID == [16]byte{} || e.Handshake() != first {
		t.Errorf("level %d is committed; the handshake is %+v, and after a restart %+v", committed, first, e.Handshake())
	}
}

func TestLevel_ALimitBelowTheDataOrTheOldestIsRefused(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	enginetest.MustClose(t, enginetest.MustOpen(t, o))
	for level, want := range map[feature.Level]string{
		feature.Oldest - 1: "older data is always raised: use 6 to",
		feature.Newest - 1: "upgrade mortard; the data was not changed",
	} {
		o.MaxFeatureLevel = uint16(level)
		if _, err := engine.Open(o); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("at most level %d: %v", level, err)
		}
	}
}

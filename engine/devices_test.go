package engine_test

import (
	"testing"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

func TestEngine_NamesTheFullDevice(t *testing.T) {
	t.Parallel()
	o, device := enginetest.SmallOptions(t.TempDir()), enginetest.NewSecondDevice(t)
	dir := device.Attach(t, &o)
	e := enginetest.MustOpen(t, o)
	defer enginetest.MustClose(t, e)
	enginetest.NewPeer(t, e).Declare("a", 1)
	enginetest.NewPeer(t, e).Declare("b", 1)
	if h := e.Health(); h != (engine.Health{}) {
		t.Errorf("with free space, health is %+v", h)
	}
	device.SetFull(true)
	await.True(t, "health names the device", func() bool { return e.Health().FullDevices == dir+" (shard 1)" })
	enginetest.WantOnlySecondDeviceFull(t, e, dir)
	s, err := e.Stats(t.Context(), coord.Everything)
	enginetest.MustSucceed(t, err)
	if d := s.Devices; len(d) != 2 || d[0].Full() || !d[1].Full() || d[1].Dir != dir {
		t.Errorf("the devices are %+v", d)
	}
	if topics := s.Coord.Topics; topics[0].Shards[0] != 1 || topics[1].Shards[0] != 0 {
		t.Errorf("the topics are %+v", topics)
	}
}

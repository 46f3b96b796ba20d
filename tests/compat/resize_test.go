package compat

import (
	"errors"
	"testing"

	"github.com/mortarmq/mortarmq/client"
)

func TestGrowth_IsRefusedWhileTheReleasedClientUsesTheTopic(t *testing.T) {
	needRelease(t, oldest)
	d := oldest.deploy(t, standalone, current)
	l := startLoad(d, oldest)
	_, err := d.dial().GrowTopic(bounded(t), "load-"+oldest.name, 64, client.GrowOptions{})
	if !errors.Is(err, client.ErrOutdatedClient) {
		t.Errorf("got %v, want ErrOutdatedClient", err)
	}
	l.awaitProgress()
	l.finish()
}

func TestResize_FailsClearlyOnTheReleasedBroker(t *testing.T) {
	needRelease(t, oldest)
	d := oldest.deploy(t, standalone, oldest)
	d.cli(oldest, "topics create jobs").output(t)
	_, growErr := d.dial().GrowTopic(bounded(t), "jobs", 64, client.GrowOptions{})
	_, purgeErr := d.dial().PurgeBefore(bounded(t), "jobs", map[uint16]uint64{0: 1}, client.PurgeOptions{})
	if !errors.Is(growErr, client.ErrBrokerTooOld) || !errors.Is(purgeErr, client.ErrBrokerTooOld) {
		t.Errorf("got %v and %v, want ErrBrokerTooOld", growErr, purgeErr)
	}
}

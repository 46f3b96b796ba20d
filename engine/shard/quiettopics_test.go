package shard

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/shard/fairqueue"
)

func TestQuietTopicDetector_NeedsAQuietTopicBesideAnotherBusyOne(t *testing.T) {
	const bulk, quiet = 1, 2
	var d quietTopicDetector
	now := time.Minute
	d.observe(now, quiet, false)
	d.observe(now, bulk, true)
	d.observe(now, bulk, false) // its partition on another shard
	if d.contended(now) {
		t.Error("a topic contends with itself, or with an earlier publish")
	}
	d.observe(now, quiet, false)
	if !d.contended(now) {
		t.Error("the quiet topic is not protected")
	}
	now += fairqueue.ContendedDuration
	d.observe(now, quiet, false)
	if d.contended(now) {
		t.Error("the limit outlasts the busy topic")
	}
}

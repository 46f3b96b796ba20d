package upgrade

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/protocol"
)

// failOnce publishes a job to the topic jobs, and has its group, workers, fail it with a delay and a reason.
func (d *deployment) failOnce(letters uint64) {
	t := d.t
	d.cli(current, "pub jobs job").output(t)
	k, err := d.dial().NewConsumer(bounded(t), "jobs", "workers", client.ConsumerOptions{})
	check(t, err)
	ctx, cancel := context.WithCancel(bounded(t))
	defer cancel()
	go k.Run(ctx, func(context.Context, *client.Message) error {
		return client.RetryAfter(time.Millisecond, errors.New("out of stock"))
	})
	d.awaitGroup("jobs", "workers", 0, letters)
	check(t, k.Close(ctx))
}

func TestQueues_NewFeaturesWaitForFinalizeAndOldToolsReadTheDeadLetters(t *testing.T) {
	forReleases(t, selected(below(feature.ErrorTexts.Level)), func(t *testing.T, release *version) {
		d := release.deploy(t, standalone, release)
		d.cli(release, "topics create jobs --partitions 1").output(t)
		d.cli(release, "groups create workers --topic jobs --max-attempts 2 --retry 10ms").output(t)
		wantUnchanged := func(letter string) {
			t.Helper()
			if shown := d.cli(current, "dlq show workers "+letter).output(t); strings.Contains(shown, "stock") {
				t.Errorf("a reason was stored:\n%s", shown)
			}
			r := d.cli(current, "dlq redrive workers")
			if r.code != 4 || !strings.Contains(r.stderr, "cluster finalize") {
				t.Errorf("a redrive to one group: %+v", r)
			}
		}
		d.failOnce(1)
		wantUnchanged("1")

		d.stopAll()
		d.startAll(current)
		d.failOnce(2)
		wantUnchanged("2")
		for _, opts := range []client.GroupOptions{{Shared: true, Ordered: true}, {MaxAge: time.Hour}} {
			if _, err := d.dial().DeclareGroup(bounded(t), "jobs", "new", opts); !errors.Is(err, protocol.CodeFeatureNotEnabled) {
				t.Errorf("%+v before finalize: %v", opts, err)
			}
		}

		d.cli(current, "cluster finalize").output(t)
		d.failOnce(3)
		if shown := d.cli(current, "dlq show workers 3").output(t); !strings.HasSuffix(shown, "error\t\"out of stock\"\n") {
			t.Errorf("the reason is missing:\n%s", shown)
		}
		if shown := d.cli(release, "dlq show workers 3").output(t); !strings.Contains(shown, "value\t\"job\"\n") {
			t.Errorf("the release shows:\n%s", shown)
		}
		d.cli(release, "dlq redrive workers").output(t)
		if got := d.cli(release, "sub jobs --group workers --exit-empty").output(t); got != "job\njob\njob\n" {
			t.Errorf("the release has redriven %q", got)
		}
	})
}

package messages

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/admin"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
)

// --exit-empty polls the group's progress after each batch, at most every endPollMin. It then polls at growing intervals
// of up to endPollMax, because the last acknowledgement may not have been committed yet, and other members acknowledge too.
const (
	endPollMin = 50 * time.Millisecond
	endPollMax = time.Second
)

// endWatch waits until a group has acknowledged everything that was committed when findEnd was called. It relies on the
// broker's ack floors, not on timing, so it does not matter which member acknowledged.
type endWatch struct {
	inv          *invocation.Invocation
	client       *client.Client
	topic, group string
	end          []uint64
	done         chan error // nil when the end is reached
	poke         chan struct{}
	cancel       context.CancelFunc
	wg           sync.WaitGroup
}

// findEnd records the topic's current end. The caller starts the watch with begin and ends it with stop.
func findEnd(ctx context.Context, inv *invocation.Invocation, c *client.Client, topic, group string) (*endWatch, error) {
	if err := admin.New(inv).CheckSameBroker(ctx, topic, group); err != nil {
		return nil, err
	}
	s, err := admin.New(inv).Stats(ctx, topic, group) // a topic may have many other groups
	var end []uint64
	found := false
	if err == nil {
		end, found = lastSeqs(s, topic)
	}
	switch {
	case errors.Is(err, admin.ErrNotFound), err == nil && !found:
		return nil, nothingToRead(topic)
	case err != nil:
		return nil, fmt.Errorf("--exit-empty: reading the end of the topic from the admin port: %w", err)
	}
	return &endWatch{inv: inv, client: c, topic: topic, group: group, end: end, done: make(chan error, 1),
		poke: make(chan struct{}, 1), cancel: func() {}}, nil
}

func (w *endWatch) begin(ctx context.Context) {
	ctx, w.cancel = context.WithCancel(ctx)
	w.wg.Go(func() { w.watch(ctx) })
}

func nothingToRead(topic string) error {
	return exit.Refusedf("topic %q does not exist: create it with 'mortarmq topics create %s'", topic, topic)
}

// wake triggers a poll after an acknowledgement.
func (w *endWatch) wake() {
	select {
	case w.poke <- struct{}{}:
	default:
	}
}

func (w *endWatch) stop() {
	w.cancel()
	w.wg.Wait()
}

// explainWait notes, once each, that the group is paused or has only delayed or held-back messages left.
func (w *endWatch) explainWait(s *admin.Report) {
	g, ok := s.Group(w.topic, w.group)
	if !ok {
		return
	}
	var settings struct{ Paused bool }
	switch {
	case json.Unmarshal(g.Settings, &settings) == nil && settings.Paused:
		w.inv.NoteOnce("paused", "group %q is paused; waiting until it is resumed", w.group)
	case g.Delayed > 0 && g.Delayed == g.Waiting && g.InFlight == 0:
		w.inv.NoteOnce("delayed", "waiting for %s", cli.Count(int(g.Delayed), "delayed message"))
	case g.Waiting == 0 && g.InFlight == 0 && g.HeldBack() > 0:
		w.inv.NoteOnce("held back", "waiting for an open Kafka transaction, which holds back %s",
			cli.Count(int(g.HeldBack()), "message"))
	}
}

func (w *endWatch) watch(ctx context.Context) {
	poll := time.NewTimer(endPollMin)
	defer poll.Stop()
	var failing time.Time
	woken := time.Now()
	for {
		select {
		case <-poll.C:
		case <-w.poke:
			woken = time.Now()
		case <-ctx.Done():
			return
		}
		asked := time.Now()
		s, err := admin.New(w.inv).Stats(ctx, w.topic, w.group)
		switch {
		case ctx.Err() != nil:
			return
		case err == nil && (reached(s, w.topic, w.group, w.end) || w.onlyHiddenLettersLeft(ctx)):
			w.done <- nil
			return
		case err == nil:
			failing = time.Time{}
			w.explainWait(s)
		case failing.IsZero():
			failing = asked
		}
		if err != nil && (time.Since(failing) >= w.inv.Timeout || errors.Is(err, admin.ErrNotFound)) {
			w.done <- fmt.Errorf("--exit-empty: reading the group's progress from the admin port: %w", err)
			return
		}
		poll.Reset(min(time.Since(woken), endPollMax))
		select {
		case <-time.After(endPollMin):
		case <-ctx.Done():
			return
		}
	}
}

// lastSeqs returns the last committed sequence of each partition of a topic.
func lastSeqs(s *admin.Report, topic string) ([]uint64, bool) {
	t, ok := s.Topic(topic)
	if !ok {
		return nil, false
	}
	last := make([]uint64, len(t.PartitionStats))
	for i, p := range t.PartitionStats {
		last[i] = p.LastSeq
	}
	return last, true
}

// reached reports whether a group exists and has acknowledged everything up to end.
func reached(s *admin.Report, topic, group string, end []uint64) bool {
	g, ok := s.Group(topic, group)
	if !ok || len(g.Partitions) < len(end) {
		return false
	}
	for i, p := range g.Partitions[:len(end)] { // a spread topic may have grown since
		if p.AckFloor < end[i] {
			return false
		}
	}
	return true
}

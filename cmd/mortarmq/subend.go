package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"
)

// How often --exit-empty asks the broker how far the group is: after each batch, but not more often than the first, and in
// any case after the second, since other members acknowledge as well.
const (
	endPollMin = 50 * time.Millisecond
	endPollMax = time.Second
)

// endWatch waits until a group has acknowledged everything that was committed when findEnd was called. Nothing depends on
// how fast anything is: the broker's ack floors tell, whoever it was that acknowledged.
type endWatch struct {
	app          *app
	topic, group string
	end          []uint64
	done         chan error // nil when the end is reached
	poke         chan struct{}
	cancel       context.CancelFunc
	wg           sync.WaitGroup
}

// findEnd notes where the topic ends now. The caller has the group watched with begin, and ends that with stop.
func (a *app) findEnd(ctx context.Context, topic, group string) (*endWatch, error) {
	if err := a.checkAdmin(ctx, topic, group); err != nil {
		return nil, err
	}
	s, err := a.stats(ctx, topic, group) // not all groups of the topic, which may be many
	var end []uint64
	found := false
	if err == nil {
		end, found = s.lastSeqs(topic)
	}
	switch {
	case errors.Is(err, errNotFound), err == nil && !found:
		return nil, nothingToRead(topic)
	case err != nil:
		return nil, fmt.Errorf("--exit-empty: reading the end of the topic from the admin port: %w", err)
	}
	return &endWatch{app: a, topic: topic, group: group, end: end, done: make(chan error, 1), poke: make(chan struct{}, 1), cancel: func() {}}, nil
}

func (w *endWatch) begin(ctx context.Context) {
	ctx, w.cancel = context.WithCancel(ctx)
	w.wg.Go(func() { w.watch(ctx) })
}

func nothingToRead(topic string) error {
	return refusedf("topic %q does not exist: create it with 'mortarmq topics create %s'", topic, topic)
}

// wake tells that something was acknowledged.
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

// explainWait says why the end is not in sight if the group is paused or has only delayed messages left, and reports whether it did.
func (w *endWatch) explainWait(s *statsAnswer) bool {
	g, ok := s.group(w.topic, w.group)
	if !ok {
		return false
	}
	var settings struct{ Paused bool }
	switch {
	case json.Unmarshal(g.Settings, &settings) == nil && settings.Paused:
		w.app.note("group %q is paused; waiting until it is resumed", w.group)
	case g.Delayed > 0 && g.Delayed == g.Waiting && g.InFlight == 0:
		w.app.note("waiting for %s", countOf(int(g.Delayed), "delayed message"))
	default:
		return false
	}
	return true
}

func (w *endWatch) watch(ctx context.Context) {
	poll := time.NewTimer(endPollMin)
	defer poll.Stop()
	failing, explained := time.Time{}, false
	for {
		select {
		case <-poll.C:
		case <-w.poke:
		case <-ctx.Done():
			return
		}
		asked := time.Now()
		s, err := w.app.stats(ctx, w.topic, w.group)
		switch {
		case ctx.Err() != nil:
			return
		case err == nil && s.reached(w.topic, w.group, w.end):
			w.done <- nil
			return
		case err == nil:
			failing = time.Time{}
			explained = explained || w.explainWait(s)
		case failing.IsZero():
			failing = asked
		}
		if err != nil && (time.Since(failing) >= w.app.timeout || errors.Is(err, errNotFound)) {
			w.done <- fmt.Errorf("--exit-empty: reading the group's progress from the admin port: %w", err)
			return
		}
		select {
		case <-time.After(endPollMin):
		case <-ctx.Done():
			return
		}
		poll.Reset(endPollMax)
	}
}

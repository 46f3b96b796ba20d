//go:build interop

package linkcut

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
)

const (
	inputTopic  = "input"
	outputTopic = "output"
	// callInterval is the pause after a publish, and after a call that has failed.
	callInterval = 500 * time.Millisecond
)

// app is an application with two independent clients of one library. A producer publishes to outputTopic, and a group
// with the app's name consumes inputTopic. Every value is NAME@TIME, with the Unix milliseconds of its creation.
type app struct {
	name    string
	library *library
	addrs   []string

	acked, received eventLog
	// failedSends has the errors of publishes, and failedCalls all others.
	failedSends, failedCalls eventLog
}

// poll repeats call until ctx ends, and pauses after each failure.
func (a *app) poll(ctx context.Context, call func() error) error {
	for ctx.Err() == nil {
		if err := call(); err != nil {
			a.failedCalls.add(err.Error())
			_ = ctxtime.Sleep(ctx, callInterval)
		}
	}
	return ctx.Err()
}

// keepTrying runs a client until ctx ends, and starts it again if it fails.
func (a *app) keepTrying(ctx context.Context, run func(context.Context, *app) error) {
	_ = a.poll(ctx, func() error { return run(ctx, a) })
}

// publish calls send with one value after another, until ctx ends.
func (a *app) publish(ctx context.Context, send func(value []byte) error) error {
	for ctx.Err() == nil {
		value := fmt.Sprintf("%s@%d", a.name, time.Now().UnixMilli())
		if err := send([]byte(value)); err != nil {
			a.failedSends.add(err.Error())
		} else {
			a.acked.add(value)
		}
		_ = ctxtime.Sleep(ctx, callInterval)
	}
	return ctx.Err()
}

type event struct {
	text string
	at   time.Time
}

// eventLog is a list of events that any goroutine may use.
type eventLog struct {
	mu     sync.Mutex
	events []event
}

func (l *eventLog) add(text string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.events = append(l.events, event{text, time.Now()})
}

func (l *eventLog) all() []event {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.events)
}

func (l *eventLog) has(text string) bool {
	return slices.ContainsFunc(l.all(), func(e event) bool { return e.text == text })
}

func (l *eventLog) last() string {
	events := l.all()
	if len(events) == 0 {
		return ""
	}
	return events[len(events)-1].text
}

// resumedAfter returns the time from mark until the first event whose value was created after mark.
func (l *eventLog) resumedAfter(mark time.Time) (wait time.Duration, resumed bool) {
	for _, e := range l.all() {
		if createdAt(e.text).After(mark) {
			return e.at.Sub(mark), true
		}
	}
	return 0, false
}

func createdAt(value string) time.Time {
	_, digits, _ := strings.Cut(value, "@")
	ms, _ := strconv.ParseInt(digits, 10, 64) // a malformed value counts as old
	return time.UnixMilli(ms)
}

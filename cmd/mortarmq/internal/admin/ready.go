package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/netdial"
)

const (
	// readyPause is the time between two rounds of probes, and probeTimeout how long one may take.
	readyPause   = 250 * time.Millisecond
	probeTimeout = 5 * time.Second
	// readyNoteEvery is the least time between two notes on what AwaitReady waits for.
	readyNoteEvery = 5 * time.Second
)

// AwaitReady returns once /readyz of every admin address reports, in the same round, that the cluster is ready. Asking
// one node would not do: just after a restart, the others may still report the state from before it.
func (c Client) AwaitReady(ctx context.Context, limit time.Duration) error {
	hosts, web, err := c.hostsAndTransport()
	if err != nil {
		return err
	}
	return c.await(ctx, limit, func(ctx context.Context) error { return probeAll(ctx, web, hosts) })
}

// await repeats a check until it returns nil, or an error with an exit code.
func (c Client) await(ctx context.Context, limit time.Duration, check func(context.Context) error) error {
	waiting, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var why error
	for noted := time.Now(); waiting.Err() == nil; {
		err := check(waiting)
		if err == nil || exit.HasCode(err) {
			return err
		}
		if why == nil || waiting.Err() == nil { // a probe that the limit has cut short says less
			why = err
		}
		if time.Since(noted) >= readyNoteEvery {
			noted = time.Now()
			c.inv.NoteOnce(why.Error(), "waiting: %v", why)
		}
		select {
		case <-waiting.Done():
		case <-time.After(readyPause):
		}
	}
	if ctx.Err() != nil {
		return invocation.ErrInterrupted
	}
	return exit.Unreachablef("the cluster is not ready after %v: %w", limit, cmp.Or(why, waiting.Err()))
}

// probeAll returns why a node is not ready, or nil. An error with an exit code will not go away.
func probeAll(ctx context.Context, web *transport, hosts []string) error {
	ctx, cancel := netdial.WithTimeout(ctx, probeTimeout)
	defer cancel()
	errs := make([]error, len(hosts))
	var wg sync.WaitGroup
	for i, host := range hosts {
		wg.Go(func() { errs[i] = probe(ctx, web, host) })
	}
	wg.Wait()
	if i := slices.IndexFunc(errs, exit.HasCode); i >= 0 {
		return errs[i]
	}
	return cmp.Or(errs...)
}

func probe(ctx context.Context, web *transport, host string) error {
	r, err := web.get(ctx, web.scheme+"://"+host+"/readyz")
	return explain(host, r, err)
}

// stateIn returns the node's description of its state in the response to a probe, or "".
func stateIn(r response) string {
	var body struct{ State string }
	_ = json.Unmarshal(r.body, &body) // a proxy's error page has none
	return body.State
}

// explain replaces the error of a probe with the node's own words, if it has sent any.
func explain(host string, r response, err error) error {
	if state := stateIn(r); err != nil && state != "" {
		return fmt.Errorf("%s: %s", host, cli.EscapeControls(state))
	}
	return err
}

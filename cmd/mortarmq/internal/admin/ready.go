package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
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
	// electionAllowance is how long a node may be unhealthy and still be needed. Both survivors of a leader's failure
	// are unhealthy until they have elected another.
	electionAllowance = 10 * time.Second
)

// AwaitReady returns once /readyz of every admin address reports, in the same round, that the cluster is ready. Asking
// one node would not do: just after a restart, the others may still report the state from before it.
func (c Client) AwaitReady(ctx context.Context, limit time.Duration) error {
	hosts, err := c.inv.AdminHosts()
	if err != nil {
		return err
	}
	web, err := c.transport()
	if err != nil {
		return err
	}
	return c.await(ctx, limit, func(ctx context.Context) error { return probeAll(ctx, web, hosts) })
}

// AwaitDispensable returns once stopping the node at the admin address would not stop writes: the cluster is ready,
// or that node has not served for a while.
func (c Client) AwaitDispensable(ctx context.Context, limit time.Duration) error {
	hosts, err := c.inv.AdminHosts()
	if err != nil {
		return err
	}
	if len(hosts) != 1 {
		hosts = slices.DeleteFunc(hosts, func(host string) bool { return !isNamedLikeThisHost(host) })
	}
	if len(hosts) != 1 {
		return exit.Usagef("give --admin only the node to stop, or a list in which one name begins with this host's")
	}
	web, err := c.transport()
	if err != nil {
		return err
	}
	lastServed, allowance := time.Now(), min(electionAllowance, limit/2)
	return c.await(ctx, limit, func(waiting context.Context) error {
		notReady := probeAll(waiting, web, hosts)
		if notReady == nil || exit.HasCode(notReady) {
			return notReady
		}
		ctx, cancel := netdial.WithTimeout(waiting, probeTimeout)
		defer cancel()
		r, err := web.get(ctx, web.scheme+"://"+hosts[0]+"/healthz")
		if !showsOutage(r, err) {
			lastServed = time.Now()
			return notReady
		}
		hasStopped := errors.Is(err, syscall.ECONNREFUSED)
		if waiting.Err() != nil || (!hasStopped && time.Since(lastServed) < allowance) {
			return notReady
		}
		c.inv.Note("the node does not serve: %v", notReady)
		return nil
	})
}

// showsOutage reports whether the result of a health check means that the node is unhealthy, silent or unreachable. Other
// errors, such as those of TLS, say nothing about the node.
func showsOutage(r response, err error) bool {
	netErr, ok := errors.AsType[*net.OpError](err)
	isUnreachable := ok && netErr.Op == "dial"
	isUnhealthy := err != nil && r.body != nil
	return isUnhealthy || isUnreachable || errors.Is(err, context.DeadlineExceeded)
}

// isNamedLikeThisHost compares the first labels of an address and of the host's name.
func isNamedLikeThisHost(address string) bool {
	own, err := os.Hostname()
	own, _, _ = strings.Cut(own, ".")
	return err == nil && (strings.HasPrefix(address, own+".") || strings.HasPrefix(address, own+":"))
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
	if errors.Is(err, ErrNotFound) { // older brokers lack the route
		r, err = web.get(ctx, web.scheme+"://"+host+"/healthz")
	}
	var body struct{ State string }
	if err != nil && json.Unmarshal(r.body, &body) == nil {
		return fmt.Errorf("%s: %s", host, cli.EscapeControls(body.State))
	}
	return err
}

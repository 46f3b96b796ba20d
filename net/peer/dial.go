package peer

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"
)

const (
	// lookupTimeout bounds the lookup of a name. It is long because a resolver waits 5 s for the first server in
	// resolv.conf before it asks the next one.
	lookupTimeout = 15 * time.Second
	// parallelDialDelay is how long an attempt runs before the next address is tried in parallel, as in RFC 8305.
	parallelDialDelay = 250 * time.Millisecond
)

// dialer connects to nodes with a separate timeout for each address of a name. With a net.Dialer and one deadline, a
// dead address could use up the time on every attempt.
type dialer struct {
	perAddressTimeout time.Duration // for one address
	lookup            func(ctx context.Context, host string) ([]net.IPAddr, error)
}

type dialResult struct {
	conn net.Conn
	err  error
}

// dial connects to host:port, at the first address that answers.
func (d *dialer) dial(ctx context.Context, addr string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	lookupCtx, cancel := context.WithTimeout(ctx, lookupTimeout)
	ips, err := d.lookup(lookupCtx, host)
	cancel()
	if err != nil {
		return nil, fmt.Errorf("look up %s: %w", host, err)
	}
	ctx, cancel = context.WithCancel(ctx)
	defer cancel()
	one := net.Dialer{Timeout: d.perAddressTimeout}
	results := make(chan dialResult, len(ips))
	begun, ended := 0, 0
	var errs []error
	for ended < len(ips) {
		var next <-chan time.Time
		if begun < len(ips) {
			next = time.After(parallelDialDelay)
			if begun == ended { // nothing is under way
				next = time.After(0)
			}
		}
		select {
		case <-next:
			to := net.JoinHostPort(ips[begun].String(), port)
			begun++
			go func() {
				conn, err := one.DialContext(ctx, "tcp", to)
				results <- dialResult{conn, err}
			}()
		case r := <-results:
			ended++
			if r.err == nil {
				go closeLateConns(results, begun-ended)
				return r.conn, nil
			}
			errs = append(errs, r.err)
		}
	}
	return nil, errors.Join(errs...)
}

// closeLateConns waits for the n remaining attempts and closes any that succeed.
func closeLateConns(results <-chan dialResult, n int) {
	for range n {
		if r := <-results; r.err == nil {
			_ = r.conn.Close()
		}
	}
}

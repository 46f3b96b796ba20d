// Package netdial opens TCP connections in spite of a silent name server, or of a name with a dead address.
package netdial

import (
	"context"
	"fmt"
	"net"
	"time"
)

const (
	// LookupTimeout bounds the lookup of a name. It is long because a resolver waits 5 s for the first server in
	// resolv.conf before it asks the next one.
	LookupTimeout = 15 * time.Second
	// parallelDialDelay is how long an attempt runs before the next address is tried in parallel, as in RFC 8305.
	parallelDialDelay = 250 * time.Millisecond
)

// Dialer connects with a separate timeout for each address of a name. With a net.Dialer and one deadline, a
// dead address could use up the time on every attempt.
type Dialer struct {
	// PerAddressTimeout is 0 if only the context limits an attempt.
	PerAddressTimeout time.Duration
	// Lookup replaces net.DefaultResolver, unless it is nil.
	Lookup func(ctx context.Context, host string) ([]net.IPAddr, error)
}

type dialResult struct {
	conn net.Conn
	err  error
}

// Dial connects to host:port, at the first address that responds. The error of a failed lookup is a *net.DNSError.
func (d Dialer) Dial(ctx context.Context, addr string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	one := net.Dialer{Timeout: d.PerAddressTimeout}
	if host == "" || net.ParseIP(host) != nil {
		return one.DialContext(ctx, "tcp", addr)
	}
	if d.Lookup == nil {
		d.Lookup = net.DefaultResolver.LookupIPAddr
	}
	lookupCtx, cancel := context.WithTimeout(ctx, LookupTimeout)
	ips, err := d.Lookup(lookupCtx, host)
	cancel()
	if err != nil {
		return nil, err
	}
	ctx, cancel = context.WithCancel(ctx)
	defer cancel()
	results := make(chan dialResult, len(ips))
	begun, ended := 0, 0
	var failures error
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
			failures = joinOnOneLine(failures, r.err)
		}
	}
	return nil, failures
}

func joinOnOneLine(earlier, later error) error {
	if earlier == nil {
		return later
	}
	return fmt.Errorf("%w; %w", earlier, later)
}

// closeLateConns waits for the n remaining attempts and closes any that succeed.
func closeLateConns(results <-chan dialResult, n int) {
	for range n {
		if r := <-results; r.err == nil {
			_ = r.conn.Close()
		}
	}
}

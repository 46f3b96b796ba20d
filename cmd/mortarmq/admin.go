package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/mortarmq/mortarmq/client"
)

// maxAdminBody bounds an answer of the admin interface, in bytes.
const maxAdminBody = 64 << 20

// hedgeAfter is how long a node may take at most to answer until the next one is asked too: the first may be powered off.
const hedgeAfter = 500 * time.Millisecond

// hedgeFor returns hedgeAfter, or less where all of so many nodes have to be asked in half of the time that ctx has left.
func hedgeFor(ctx context.Context, nodes int) time.Duration {
	if end, ok := ctx.Deadline(); ok {
		return min(hedgeAfter, max(time.Until(end), time.Millisecond)/time.Duration(2*nodes))
	}
	return hedgeAfter
}

// adminHosts returns the addresses of --admin, with the default port where one has none; without --admin those that belong to
// --server.
func (a *app) adminHosts() ([]string, error) {
	if err := a.useContext(); err != nil {
		return nil, err
	}
	if a.adminGuessed() {
		return a.adminOfServers()
	}
	return a.listedAdminHosts()
}

func (a *app) listedAdminHosts() ([]string, error) {
	var hosts []string
	for text := range strings.SplitSeq(a.admin, ",") {
		host := strings.TrimSuffix(strings.TrimPrefix(strings.TrimPrefix(strings.TrimSpace(text), "http://"), "https://"), "/")
		if host == "" {
			continue
		}
		full, err := client.CompleteAddr(host, defaultAdminPort)
		if err != nil {
			return nil, usagef("--admin: %w", err)
		}
		hosts = append(hosts, full)
	}
	if len(hosts) == 0 {
		return nil, usagef("--admin is %q: it must be host:port, such as 127.0.0.1:%s", a.admin, defaultAdminPort)
	}
	return hosts, nil
}

// adminGuessed reports whether the admin addresses are derived from --server.
func (a *app) adminGuessed() bool { return a.admin == "" || a.otherBroker() }

// otherBroker tells whether --server names a broker and --admin doesn't: the variable's admin port is that of the other variable's broker.
func (a *app) otherBroker() bool {
	return a.global != nil && a.global.Changed("server") && !a.global.Changed("admin") && !a.context.hasAdmin
}

// adminOfServers returns where the servers' admin ports are if nobody has moved them: two above the client port, and on loopback
// only, so for a server on this machine there. Another broker's answers would be about other topics.
func (a *app) adminOfServers() ([]string, error) {
	var hosts []string
	for text := range strings.SplitSeq(a.server, ",") {
		addr, err := client.CompleteAddr(strings.TrimSpace(text), client.DefaultPort)
		if err != nil {
			return nil, usagef("--server: %w", err)
		}
		host, port, _ := net.SplitHostPort(addr) // complete
		n, _ := strconv.Atoi(port)
		if isLocalHost(host) {
			host = "127.0.0.1"
		}
		hosts = append(hosts, net.JoinHostPort(host, strconv.Itoa(n+2)))
	}
	return hosts, nil
}

// isLocalHost tells whether host is this machine.
func isLocalHost(host string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	found, err := net.DefaultResolver.LookupIPAddr(ctx, host)
	own, ownErr := net.InterfaceAddrs()
	if err != nil || ownErr != nil {
		return false
	}
	return slices.ContainsFunc(found, func(f net.IPAddr) bool {
		return f.IP.IsLoopback() || slices.ContainsFunc(own, func(o net.Addr) bool {
			n, ok := o.(*net.IPNet)
			return ok && n.IP.Equal(f.IP)
		})
	})
}

// errNotFound means that the admin interface knows no such thing.
var errNotFound = errors.New("not found")

// leaderHeader is where a node that does not lead says who does: node id and client address.
const leaderHeader = "Mortarmq-Leader"

// majorityHeader says "lost" where the node led last, and another one may by now.
const majorityHeader = "Mortarmq-Majority"

// lostMajority is said of such a node where no other one answers.
const lostMajority = "has lost its quorum, so its data may be stale; list all nodes in --admin"

// errNotLeading is of a node that was asked for what only the leader knows.
var errNotLeading = errors.New("not the leader")

// fetch gets a resource of the admin interface, at an escaped path, into v: from the first of the nodes that answers. Unknown
// members of the answer are ignored: newer brokers say more. The answer of a leader without a majority counts only where nobody else has one.
func (a *app) fetch(ctx context.Context, path string, query url.Values, v any) error {
	ctx, cancel := a.requestContext(ctx)
	defer cancel()
	hosts, err := a.adminHosts()
	if err != nil {
		return err
	}
	web, err := a.adminClient()
	if err != nil {
		return err
	}
	type answer struct {
		host string
		adminAnswer
		err error
	}
	answers := make(chan answer, len(hosts))
	asked, open := 0, 0
	patience := hedgeFor(ctx, len(hosts))
	hedge := time.NewTicker(patience)
	defer hedge.Stop()
	next := func() {
		if asked == len(hosts) {
			return
		}
		host := hosts[asked]
		asked, open = asked+1, open+1
		hedge.Reset(patience)
		target := web.scheme + "://" + host + path
		if len(query) > 0 {
			target += "?" + query.Encode()
		}
		go func() {
			a, err := getAdmin(ctx, web, target)
			answers <- answer{host, a, err}
		}()
	}
	var problems []string
	failed := new(unanswered)
	var doubtful *answer
	take := func(r *answer) error {
		switch {
		case r.noMajority && r.err != nil:
			return refusedf("%w; %s %s", r.err, r.host, lostMajority)
		case r.err != nil:
			return r.err
		case r.noMajority:
			a.lostMajority.Do(func() { a.note("%s %s", r.host, lostMajority) })
		}
		if s, ok := v.(scoped); ok {
			s.setCluster(r.cluster)
		}
		if err := json.Unmarshal(r.body, v); err != nil {
			return refusedf("%s is not a compatible MortarMQ admin port: %w", r.host, err)
		}
		return nil
	}
	for next(); open > 0; {
		select {
		case <-hedge.C:
			if doubtful != nil && asked == len(hosts) {
				return take(doubtful)
			}
			next()
		case r := <-answers:
			open--
			if r.err == nil && !r.noMajority {
				return take(&r)
			}
			if r.err == nil || r.noMajority && errors.Is(r.err, errNotFound) { // another one may know it
				doubtful = &r
				next()
				continue
			}
			if f := (*failure)(nil); errors.As(r.err, &f) {
				return r.err
			}
			problems = append(problems, r.err.Error())
			if u := (*unanswered)(nil); errors.As(r.err, &u) {
				failed.cause, failed.leader = u.cause, cmp.Or(u.leader, failed.leader)
			}
			next()
		}
	}
	if doubtful != nil {
		return take(doubtful)
	}
	failed.text = strings.Join(problems, "; ")
	return &failure{exitUnreachable, failed}
}

// unanswered is the error of a question that no node has answered, with what each said; cause is errNotLeading if that was among it.
// leader is who leads as one of them knows it: node id and client address.
type unanswered struct {
	text   string
	cause  error
	leader string
}

func (e *unanswered) Error() string { return e.text }
func (e *unanswered) Unwrap() error { return e.cause }

// fetchNewest is fetch that prefers the leader's answer where several nodes are named, and takes any other one's if that isn't to be had;
// older says why then, and is empty otherwise.
func (a *app) fetchNewest(ctx context.Context, path string, query url.Values, v any) (older string, err error) {
	if hosts, err := a.adminHosts(); err != nil || len(hosts) == 1 {
		return "", a.fetch(ctx, path, query, v)
	}
	leaders := maps.Clone(query)
	if leaders == nil {
		leaders = url.Values{}
	}
	leaders.Set("leader", "required")
	soon, cancel := a.soon(ctx)
	defer cancel()
	err = a.fetch(soon, path, leaders, v)
	if f := (*failure)(nil); errors.As(err, &f) && f.code == exitUnreachable {
		return a.whyNoLeader(err), a.fetch(ctx, path, query, v)
	}
	return "", err
}

// soon bounds a question whose answer is dispensable where others can be asked: nodes that hang don't take all the time there is.
func (a *app) soon(ctx context.Context) (context.Context, context.CancelFunc) {
	if hosts, err := a.adminHosts(); err == nil && len(hosts) > 1 {
		return context.WithTimeout(ctx, min(a.timeout/3, 3*time.Second))
	}
	return a.requestContext(ctx)
}

// noteOlder says of a list that it isn't the leader's, and why.
func (a *app) noteOlder(why string) {
	if why != "" {
		a.note("a follower responded, so this list may be stale or incomplete: %s", why)
	}
}

// whyNoLeader says why the leader has not answered what only it knows, and what to do about it. err is how that ended.
func (a *app) whyNoLeader(err error) string {
	u := (*unanswered)(nil)
	if !errors.As(err, &u) || u.leader == "" {
		return "no leader is known"
	}
	id, addr, known := strings.Cut(u.leader, " ")
	leader := "node " + id
	if known {
		leader += " (" + addr + ")"
	}
	leader += " is the leader"
	if hosts, err := a.adminHosts(); err == nil && len(hosts) > 1 {
		leader += ", but its admin port is unreachable"
	}
	return leader + ": run this command on its host, or forward its admin port with ssh -L and set --admin or " + envAdmin
}

// adminAnswer is what a node has answered; see majorityHeader.
type adminAnswer struct {
	body       []byte
	noMajority bool
	cluster    string // see spreadHeader
}

// getAdmin gets what is at target. An error that is no *failure is that of a node that can't tell; another one may.
func getAdmin(ctx context.Context, web *adminClient, target string) (a adminAnswer, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, target, nil)
	if err != nil {
		return a, usagef("--admin: %w", err)
	}
	resp, err := web.do(req)
	switch {
	case errors.Is(err, context.Canceled):
		return a, errInterrupted
	case errors.As(err, new(*failure)):
		return a, err
	case err != nil && tlsAdvice(err) != "":
		return a, fmt.Errorf("%w: %s", err, tlsAdvice(err))
	case err != nil && strings.Contains(err.Error(), "malformed HTTP"):
		return a, unreachablef("%s did not respond with HTTP: is that the client port (%s)? Set --admin or %s to the admin port, %s by default",
			req.URL.Host, client.DefaultPort, envAdmin, defaultAdminPort)
	case err != nil:
		return a, fmt.Errorf("%w: is that a broker's admin port? Set the address with --admin or %s", err, envAdmin)
	}
	defer resp.Body.Close()
	a.noMajority, a.cluster = resp.Header.Get(majorityHeader) == "lost", resp.Header.Get(spreadHeader)
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxAdminBody+1))
	switch {
	case err != nil:
		return a, fmt.Errorf("reading the response from %s: %w", target, err)
	case resp.StatusCode == http.StatusUnauthorized:
		return a, refusedf("%s needs a valid token: use --token-file or %s", req.URL.Host, envToken)
	case resp.StatusCode == http.StatusBadRequest && bytes.Contains(body, []byte("HTTPS")):
		return a, unreachablef("%s uses TLS: set --admin or %s to https://%[1]s", req.URL.Host, envAdmin)
	case resp.StatusCode == http.StatusNotFound && a.cluster != "": // another replica group may have it
		body = []byte("null")
	case resp.StatusCode == http.StatusNotFound:
		return a, refusedf("%w: %s", errNotFound, adminMessage(body, resp.Status))
	case resp.StatusCode == http.StatusMisdirectedRequest:
		return a, &unanswered{fmt.Sprintf("%s returned %s", target, adminMessage(body, resp.Status)), errNotLeading, resp.Header.Get(leaderHeader)}
	case resp.StatusCode == http.StatusServiceUnavailable:
		return a, fmt.Errorf("%s returned %s", target, adminMessage(body, resp.Status))
	case resp.StatusCode != http.StatusOK:
		return a, refusedf("%s returned %s", target, adminMessage(body, resp.Status))
	case len(body) > maxAdminBody:
		return a, refusedf("%s returned more than %d bytes", target, maxAdminBody)
	}
	a.body = body
	return a, nil
}

// adminMessage is what an answer that is no success says.
func adminMessage(body []byte, status string) string {
	if text := strings.TrimSpace(string(body)); text != "" && len(text) <= maxAdminError && utf8.ValidString(text) {
		return fmt.Sprintf("%s: %s", status, text)
	}
	return status
}

// maxAdminError is the longest text of an error that is passed on, in bytes.
const maxAdminError = 512

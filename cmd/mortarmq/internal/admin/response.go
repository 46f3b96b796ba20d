package admin

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"strings"
	"sync/atomic"
	"unicode/utf8"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
)

// maxBody bounds a response, in bytes.
const maxBody = 64 << 20

// maxErrorText is the longest error body that is shown to the user, in bytes.
const maxErrorText = 512

// ErrNotFound means that the topic, group or route does not exist.
var ErrNotFound = errors.New("not found")

// ErrDenied means that the admin port refused the user, usually for a missing grant.
var ErrDenied = errors.New("access denied")

// ConflictError means that the broker's present state or settings rule a change out.
type ConflictError string

func (e ConflictError) Error() string { return string(e) }

// errNotLeader means that a follower received a leader-only request.
var errNotLeader = errors.New("not the leader")

// leaderHeader has the leader's node id and client address, in a follower's response.
const leaderHeader = "Mortarmq-Leader"

// majorityHeader is "lost" if the node was the last known leader but may have been replaced.
const majorityHeader = "Mortarmq-Majority"

// spreadHeader has the responding replica group's cluster id if the request concerns a spread topic. An admin port
// knows only its own replica group, so the client then queries all of them through their client ports.
const spreadHeader = "Mortarmq-Spread"

// response is one node's response.
type response struct {
	body       []byte
	noMajority bool
	cluster    string // see spreadHeader
}

// get requests the URL target. An error without an exit code is specific to this node, so another one may be tried.
func (t *transport) get(ctx context.Context, target string) (response, error) {
	return t.send(ctx, http.MethodGet, target, nil)
}

// send is get for any method. content is JSON, or nil.
func (t *transport) send(ctx context.Context, method, target string, content []byte) (r response, err error) {
	var isLookingUp atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		DNSStart: func(httptrace.DNSStartInfo) { isLookingUp.Store(true) },
		DNSDone:  func(result httptrace.DNSDoneInfo) { isLookingUp.Store(result.Err != nil) },
	})
	req, err := http.NewRequestWithContext(ctx, method, target, bytes.NewReader(content))
	if err != nil {
		return r, exit.Usagef("--admin: %w", err)
	}
	if content != nil {
		req.Header.Set("Content-Type", "application/json")
	}
	resp, err := t.do(req)
	switch {
	case errors.Is(err, context.Canceled):
		return r, invocation.ErrInterrupted
	case exit.HasCode(err):
		return r, err
	case err != nil && isLookingUp.Load():
		return r, fmt.Errorf("%w: the lookup of %s has failed; check that name, and this host's name servers",
			err, req.URL.Hostname())
	case err != nil && invocation.TLSAdvice(err) != "":
		return r, fmt.Errorf("%w: %s", err, invocation.TLSAdvice(err))
	case err != nil && strings.Contains(err.Error(), "malformed HTTP"):
		return r, exit.Unreachablef("%s did not respond with HTTP: "+
			"is that the client port (%s)? Set --admin or %s to the admin port, %s by default",
			req.URL.Host, client.DefaultPort, invocation.EnvAdmin, invocation.DefaultAdminPort)
	case errors.Is(err, context.DeadlineExceeded):
		return r, fmt.Errorf("%w: the node is down or overloaded, or that is not its admin port; see --admin or %s",
			err, invocation.EnvAdmin)
	case err != nil:
		return r, fmt.Errorf("%w: is that a broker's admin port? Set the address with --admin or %s",
			err, invocation.EnvAdmin)
	}
	defer resp.Body.Close()
	r.noMajority, r.cluster = resp.Header.Get(majorityHeader) == "lost", resp.Header.Get(spreadHeader)
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxBody+1))
	switch {
	case err != nil:
		return r, fmt.Errorf("reading the response from %s: %w", target, err)
	case resp.StatusCode == http.StatusUnauthorized:
		return r, exit.Refusedf("%s needs a valid token: use --token-file or %s", req.URL.Host, invocation.EnvToken)
	case resp.StatusCode == http.StatusForbidden:
		return r, exit.Refusedf("%w: %s returned %s", ErrDenied, req.URL.Host, errorMessage(body, resp.Status))
	case resp.StatusCode == http.StatusBadRequest && bytes.Contains(body, []byte("HTTPS")):
		return r, exit.Unreachablef("%s uses TLS: set --admin or %s to https://%[1]s",
			req.URL.Host, invocation.EnvAdmin)
	case resp.StatusCode == http.StatusNotFound && r.cluster != "": // another replica group may have it
		body = []byte("null")
	case resp.StatusCode == http.StatusNotFound:
		return r, exit.Refusedf("%w: %s", ErrNotFound, errorMessage(body, resp.Status))
	case resp.StatusCode == http.StatusConflict:
		return r, exit.With(exit.Refused, ConflictError(target+" returned "+errorMessage(body, resp.Status)))
	case resp.StatusCode == http.StatusMisdirectedRequest:
		return r, &noResponseError{fmt.Sprintf("%s returned %s", target, errorMessage(body, resp.Status)), errNotLeader,
			resp.Header.Get(leaderHeader)}
	case resp.StatusCode == http.StatusServiceUnavailable:
		r.body = body
		return r, fmt.Errorf("%s returned %s", target, errorMessage(body, resp.Status))
	case resp.StatusCode != http.StatusOK:
		return r, exit.Refusedf("%s returned %s", target, errorMessage(body, resp.Status))
	case len(body) > maxBody:
		return r, exit.Refusedf("%s returned more than %d bytes", target, maxBody)
	}
	r.body = body
	return r, nil
}

// errorMessage returns the status and, if it is short text, the body of an error response.
func errorMessage(body []byte, status string) string {
	var problem struct{ Detail string } // the HTTP API's errors
	if json.Unmarshal(body, &problem) == nil && problem.Detail != "" {
		body = []byte(cli.EscapeControls(problem.Detail))
	}
	if text := strings.TrimSpace(string(body)); text != "" && len(text) <= maxErrorText && utf8.ValidString(text) {
		return fmt.Sprintf("%s: %s", status, text)
	}
	return status
}

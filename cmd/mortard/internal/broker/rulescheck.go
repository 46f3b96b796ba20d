package broker

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"log/slog"
	"time"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/net/peer"
)

// The peer calls that ask for a node's digests. They are shorter than any other call, so nodes that do not know one
// decline it.
const (
	rulesRequest  = "mortarmq rules digest\n"
	groupsRequest = "mortarmq group digest\n"
)

// rulesGrace is the time that an operator has to copy a changed auth file to every node.
const rulesGrace = 10 * time.Second

type callServer = func(ctx context.Context, request []byte) (response []byte, served bool)

// rulesDigest lets nodes compare their access rules.
type rulesDigest struct {
	access *access.Controller
	secret []byte
}

// current returns this node's response to a request. It is keyed by the peer secret, so that someone who reads the peer
// traffic cannot test guesses of tokens.
func (r rulesDigest) current(request string) []byte {
	digest := r.access.RulesDigest()
	if request == groupsRequest {
		digest = r.access.DefaultGroupsDigest()
	}
	mac := hmac.New(sha256.New, r.secret)
	mac.Write(append([]byte(rulesRequest), digest[:]...))
	return mac.Sum(nil)
}

// serve responds to the requests for digests, and passes other calls to next.
func (r rulesDigest) serve(next callServer) callServer {
	return func(ctx context.Context, request []byte) ([]byte, bool) {
		if string(request) == rulesRequest || string(request) == groupsRequest {
			return r.current(string(request)), true
		}
		return next(ctx, request)
	}
}

// check compares the other nodes' rules with this one's. A node of 0.9.0 declines groupsRequest.
func (r rulesDigest) check(t *peer.Transport, log *slog.Logger) *peerCheck {
	return &peerCheck{
		interval: peerCheckRetry, grace: rulesGrace,
		applies: func(n peer.Neighbor) bool { return n.Connected },
		test: func(ctx context.Context, id replica.NodeID) (string, error) {
			for _, request := range []string{rulesRequest, groupsRequest} {
				theirs, err := t.Call(ctx, id, []byte(request))
				switch {
				case errors.Is(err, peer.ErrDeclined):
					return "", nil
				case err != nil:
					return "", err
				case !hmac.Equal(theirs, r.current(request)):
					return "auth rules differ from those of node " + config.NodeName(id), nil
				}
			}
			return "", nil
		},
		log: func(problem string, _ error) { log.Warn(problem, logevent.AccessRulesDiffer.Attr()) },
	}
}

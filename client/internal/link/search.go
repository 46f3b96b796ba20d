package link

import (
	"errors"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// maxHints is how many leader hints a search follows before it pauses.
	maxHints = 4
	// minAttemptTimeout is the shortest timeout of an attempt when there are other nodes to try.
	minAttemptTimeout = time.Second
)

// nodeSearch finds a node for one session or call. Each round tries every node at most once, the presumed leader first,
// and ends with a pause. It belongs to one goroutine.
type nodeSearch struct {
	nodes *Nodes
	cfg   *Config

	// This round.
	tried         []string
	hintsFollowed int
	anyAccepted   bool  // a node accepted the connection
	electing      bool  // a node said that it does not lead, or not yet
	fatalRefusal  error // a node rejected the client permanently

	unlisted unlistedHints

	backoffCount   int // since the last success
	electionPauses int
}

func (ln *Link) newSearch() *nodeSearch { return &nodeSearch{nodes: &ln.Nodes, cfg: &ln.cfg} }

// next returns the node to try, or "" at the end of the round.
func (s *nodeSearch) next() string {
	s.nodes.mu.Lock()
	defer s.nodes.mu.Unlock()
	for _, addr := range s.nodes.knownLocked() {
		if !slices.Contains(s.tried, addr) {
			return addr
		}
	}
	return ""
}

// nextOrRestart is like next, but starts a new round if no node is left. That can happen because other searches change
// the shared list of nodes.
func (s *nodeSearch) nextOrRestart() string {
	if addr := s.next(); addr != "" {
		return addr
	}
	s.endRound()
	return s.next()
}

// attemptTimeout returns the time for one attempt. At first the nodes share the dial timeout, so that an unresponsive
// one causes little delay.
func (s *nodeSearch) attemptTimeout() time.Duration {
	n := len(s.nodes.Known())
	if n == 1 || s.backoffCount > 0 || s.electionPauses > quickElectionRetries {
		return s.cfg.DialTimeout
	}
	return min(max(s.cfg.DialTimeout/time.Duration(n), minAttemptTimeout), s.cfg.DialTimeout)
}

// recordFailure records why addr does not serve. opened says that it had accepted the connection.
func (s *nodeSearch) recordFailure(addr string, opened bool, err error) {
	s.tried = append(s.tried, addr)
	s.nodes.demote(addr)
	s.followHint(addr, leaderOf(err))
	if IsFatal(err) && !s.mayHaveNewToken(err) {
		s.fatalRefusal = err
		return
	}
	s.anyAccepted = s.anyAccepted || opened
	s.noteElection(err)
}

// mayHaveNewToken reports whether err has revoked the token of an open connection, and a source can be asked for
// another. If that is refused too, the error comes from connecting.
func (s *nodeSearch) mayHaveNewToken(err error) bool {
	_, connecting := errors.AsType[*connectError](err)
	return s.cfg.Tokens != nil && !connecting && errors.Is(err, protocol.CodeAuthFailed)
}

// followHint decides where to go after the node at from has failed and named leader, which may be "". A known address
// is tried next. Any other waits until all known ones have failed; see unlistedHints.
func (s *nodeSearch) followHint(from, leader string) {
	if s.hintsFollowed >= maxHints {
		return
	}
	if leader != "" && !slices.Contains(s.nodes.Known(), leader) {
		s.unlisted.thisRound = append(s.unlisted.thisRound, leaderHint{from, leader, time.Now()})
		leader = ""
	}
	if s.next() == "" {
		var unanimous bool
		if leader, unanimous = s.unlisted.chooseLeader(s.nodes.Given(), s.tried); leader != "" && !unanimous {
			s.cfg.Logger.Warn("no configured address reaches the leader; "+
				"trying the address that the cluster advertises", "leader", leader)
		}
	}
	if leader != "" && !slices.Contains(s.tried, leader) {
		s.hintsFollowed++
		s.nodes.Promote(leader)
	}
}

// noteElection shortens the next pause if err indicates an election.
func (s *nodeSearch) noteElection(err error) {
	code, refused := protocol.CodeOf(err)
	s.electing = s.electing || IsRedirect(err) || (refused && IsNoQuorum(code))
}

// fatalErr returns an error if another round cannot help, because every reachable node rejected the client.
func (s *nodeSearch) fatalErr() error {
	if s.anyAccepted {
		return nil
	}
	return s.fatalRefusal
}

// nextPause ends a round and returns how long to wait before the next one.
func (s *nodeSearch) nextPause() time.Duration {
	var d time.Duration
	if s.electing {
		d = s.cfg.ElectionBackoff(s.electionPauses)
		s.electionPauses++
	} else {
		d = s.cfg.backoff(s.backoffCount)
		s.backoffCount++
	}
	s.endRound()
	return d
}

func (s *nodeSearch) endRound() {
	s.unlisted.endRound()
	s.tried, s.hintsFollowed, s.anyAccepted, s.electing, s.fatalRefusal = s.tried[:0], 0, false, false, nil
}

// recordSuccess resets the backoff.
func (s *nodeSearch) recordSuccess() {
	s.endRound()
	s.backoffCount, s.electionPauses, s.unlisted = 0, 0, unlistedHints{}
}

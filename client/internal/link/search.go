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
	// minAttempt is the shortest timeout of an attempt when there are other nodes to try.
	minAttempt = time.Second
)

// search finds a node for one session or call. Each round tries every node at most once, the presumed leader first, and
// ends with a pause. It belongs to one goroutine.
type search struct {
	nodes *Nodes
	cfg   *Config

	// This round.
	tried    []string
	hints    int
	accepted bool  // a node accepted the connection
	electing bool  // a node said that it does not lead, or not yet
	refused  error // a node rejected the client permanently

	unlisted unlistedHints

	pauses    int // since the last success
	elections int
}

func (ln *Link) newSearch() *search { return &search{nodes: &ln.Nodes, cfg: &ln.cfg} }

// next returns the node to try, or "" at the end of the round.
func (s *search) next() string {
	s.nodes.mu.Lock()
	defer s.nodes.mu.Unlock()
	for _, addr := range s.nodes.all() {
		if !slices.Contains(s.tried, addr) {
			return addr
		}
	}
	return ""
}

// begin is next for an attempt that must be made. Other searches share the nodes and may have left nothing to try; it
// then starts a new round.
func (s *search) begin() string {
	if addr := s.next(); addr != "" {
		return addr
	}
	s.endRound()
	return s.next()
}

// timeout returns the time for one attempt. At first the nodes share the dial timeout, so that an unresponsive one
// causes little delay.
func (s *search) timeout() time.Duration {
	n := len(s.nodes.Known())
	if n == 1 || s.pauses > 0 || s.elections > quickElections {
		return s.cfg.DialTimeout
	}
	return min(max(s.cfg.DialTimeout/time.Duration(n), minAttempt), s.cfg.DialTimeout)
}

// failed records why addr does not serve. opened says that it had accepted the connection.
func (s *search) failed(addr string, opened bool, err error) {
	s.tried = append(s.tried, addr)
	s.nodes.demote(addr)
	s.follow(addr, leaderOf(err))
	if IsFatal(err) && !s.mayHaveNewToken(err) {
		s.refused = err
		return
	}
	s.accepted = s.accepted || opened
	s.waitFor(err)
}

// mayHaveNewToken reports whether err has revoked the token of an open connection, and a source can be asked for
// another. If that is refused too, the error comes from connecting.
func (s *search) mayHaveNewToken(err error) bool {
	_, connecting := errors.AsType[*connectError](err)
	return s.cfg.Tokens != nil && !connecting && errors.Is(err, protocol.CodeAuthFailed)
}

// follow decides where to go after the node at from has failed and named leader, which may be "". A known address is
// tried next. Any other waits until all known ones have failed; see unlistedHints.
func (s *search) follow(from, leader string) {
	if s.hints >= maxHints {
		return
	}
	if leader != "" && !slices.Contains(s.nodes.Known(), leader) {
		s.unlisted.round = append(s.unlisted.round, hint{from, leader, time.Now()})
		leader = ""
	}
	if s.next() == "" {
		var unanimous bool
		if leader, unanimous = s.unlisted.choose(s.nodes.Given(), s.tried); leader != "" && !unanimous {
			s.cfg.Logger.Warn("no configured address reaches the leader; "+
				"trying the address that the cluster advertises", "leader", leader)
		}
	}
	if leader != "" && !slices.Contains(s.tried, leader) {
		s.hints++
		s.nodes.Promote(leader)
	}
}

// waitFor shortens the next pause if err indicates an election.
func (s *search) waitFor(err error) {
	code, refused := protocol.CodeOf(err)
	s.electing = s.electing || IsRedirect(err) || (refused && IsNoQuorum(code))
}

// fatalErr returns an error if another round cannot help, because every reachable node rejected the client.
func (s *search) fatalErr() error {
	if s.accepted {
		return nil
	}
	return s.refused
}

// pause ends a round and returns how long to wait before the next one.
func (s *search) pause() time.Duration {
	var d time.Duration
	if s.electing {
		d = s.cfg.ElectionBackoff(s.elections)
		s.elections++
	} else {
		d = s.cfg.backoff(s.pauses)
		s.pauses++
	}
	s.endRound()
	return d
}

func (s *search) endRound() {
	s.unlisted.endRound()
	s.tried, s.hints, s.accepted, s.electing, s.refused = s.tried[:0], 0, false, false, nil
}

// succeeded resets the backoff.
func (s *search) succeeded() {
	s.endRound()
	s.pauses, s.elections, s.unlisted = 0, 0, unlistedHints{}
}

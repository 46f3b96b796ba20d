package link

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// maxFollowedHints is how many leader hints a search follows before it pauses.
	maxFollowedHints = 4
	// minAttemptTimeout is the shortest timeout of an attempt when there are other nodes to try.
	minAttemptTimeout = time.Second
)

// nodeSearch finds a node for one session or call. It works in passes: each pass tries every node at most once,
// beginning with the presumed leader, and ends with a pause. It belongs to one goroutine.
type nodeSearch struct {
	link  *Link
	nodes *Nodes
	cfg   *Config

	lastElection     *election // the latest one when the search last looked; the next one ends a pause
	followedElection *election // the last one whose winner open has tried

	// The state of the current pass.
	triedAddrs        []string
	followedHintCount int
	anyAccepted       bool  // a node accepted the connection
	electionSeen      bool  // a node said that it does not lead, or not yet
	fatalRefusal      error // a node rejected the client permanently

	unconfiguredHints unconfiguredLeaderHints

	backoffCount       int // pauses since the last success, not counting those during an election
	electionPauseCount int
}

func (ln *Link) newSearch() *nodeSearch {
	return &nodeSearch{link: ln, nodes: &ln.Nodes, cfg: &ln.cfg, lastElection: ln.leaders.latestElection()}
}

// open makes the next attempt to connect, and returns the address that it tried. After an election it first tries the
// winner. An election also ends an attempt that is under way, which may be waiting for a host that has vanished.
func (s *nodeSearch) open(ctx context.Context) (conn *Conn, addr string, err error) {
	for {
		latest := s.link.leaders.latestElection()
		isNews := latest != s.followedElection && latest.isRecent()
		s.lastElection, s.followedElection = latest, latest
		attempt, cancel := latest.untilNext(ctx)
		if isNews {
			conn = s.link.openWinner(attempt, latest)
		}
		if conn == nil && (!isNews || attempt.Err() == nil) {
			addr = s.nextOrRestart()
			conn, err = s.link.Open(attempt, addr, s.attemptTimeout())
		}
		cancel()
		switch {
		case conn != nil:
			s.rememberIfLeader(conn)
			return conn, conn.Addr, nil
		case ctx.Err() != nil:
			return nil, addr, cmp.Or(err, ctx.Err())
		case !latest.isOver():
			return nil, addr, err
		}
	}
}

// rememberIfLeader makes later searches begin with a leader that was found at an advertised address.
func (s *nodeSearch) rememberIfLeader(conn *Conn) {
	report := conn.BrokerInfo.Leadership
	if report != nil && report.Epoch != 0 && report.LeaderID == report.NodeID &&
		!slices.Contains(s.nodes.ConfiguredAddrs(), conn.Addr) {
		s.nodes.SetPresumedLeader(conn.Addr)
	}
}

// sleep waits for the duration pause, and reports whether an election has cut that short.
func (s *nodeSearch) sleep(ctx context.Context, pause time.Duration) (elected bool, err error) {
	timer := time.NewTimer(pause)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false, ctx.Err()
	case <-s.lastElection.over.Done():
		s.lastElection = s.link.leaders.latestElection()
		return true, nil
	case <-timer.C:
		return false, nil
	}
}

// nextAddr returns the address of the node to try, or "" at the end of the pass. The advertised addresses come last.
// Without them, a client that was given only a node that is now lost would have nobody to ask.
func (s *nodeSearch) nextAddr() string {
	if addr := s.firstUntried(s.nodes.KnownAddrs()); addr != "" {
		return addr
	}
	return s.firstUntried(s.link.leaders.usableAddrs())
}

func (s *nodeSearch) firstUntried(addrs []string) string {
	for _, addr := range addrs {
		if !slices.Contains(s.triedAddrs, addr) {
			return addr
		}
	}
	return ""
}

// nextOrRestart is like nextAddr, but starts a new pass if no node is left. That can happen because other searches
// change the shared list of nodes.
func (s *nodeSearch) nextOrRestart() string {
	if addr := s.nextAddr(); addr != "" {
		return addr
	}
	s.endPass()
	return s.nextAddr()
}

// attemptTimeout returns the timeout for one attempt to connect. Until the search has backed off, the dial timeout is
// divided among the nodes, so that an unresponsive node causes little delay.
func (s *nodeSearch) attemptTimeout() time.Duration {
	n := len(s.nodes.KnownAddrs())
	if n == 1 || s.backoffCount > 0 || s.electionPauseCount > quickElectionRetryCount {
		return s.cfg.DialTimeout
	}
	return min(max(s.cfg.DialTimeout/time.Duration(n), minAttemptTimeout), s.cfg.DialTimeout)
}

// recordFailure records that the node at addr failed with err, and follows the leader hint in err, if any. The
// parameter opened is true if the node had accepted the connection.
func (s *nodeSearch) recordFailure(addr string, opened bool, err error) {
	s.triedAddrs = append(s.triedAddrs, addr)
	s.nodes.tryOthersFirst(addr)
	s.followHint(addr, leaderAddrInError(err))
	if IsFatal(err) && !s.mayHaveNewToken(err) {
		s.fatalRefusal = err
		return
	}
	s.anyAccepted = s.anyAccepted || opened
	s.noteElection(err)
}

// mayHaveNewToken reports whether err means that the token of an open connection was revoked, while a token source can
// supply another. If the broker refuses the next token too, that is a connectError, for which the result is false.
func (s *nodeSearch) mayHaveNewToken(err error) bool {
	_, connecting := errors.AsType[*connectError](err)
	return s.cfg.TokenCache != nil && !connecting && errors.Is(err, protocol.CodeAuthFailed)
}

// followHint chooses the next node to try. The parameter from is the address of the node that has just failed, and
// leader is the address that it named as the leader's, or "". A leader at a known address is tried next. A leader at an
// unknown address is considered only after all known addresses have failed; see unconfiguredLeaderHints.
func (s *nodeSearch) followHint(from, leader string) {
	if s.followedHintCount >= maxFollowedHints {
		return
	}
	if leader != "" && !slices.Contains(s.nodes.KnownAddrs(), leader) {
		s.unconfiguredHints.currentPassHints = append(s.unconfiguredHints.currentPassHints,
			leaderHint{from, leader, time.Now()})
		leader = ""
	}
	if s.firstUntried(s.nodes.KnownAddrs()) == "" {
		var unanimous bool
		if leader, unanimous = s.unconfiguredHints.chooseLeader(
			s.nodes.ConfiguredAddrs(), s.triedAddrs,
		); leader != "" && !unanimous {
			s.cfg.Logger.Warn("no configured address reaches the leader; "+
				"trying the address that the cluster advertises", "leader", leader)
		}
	}
	if leader != "" && !slices.Contains(s.triedAddrs, leader) {
		s.followedHintCount++
		s.nodes.SetPresumedLeader(leader)
	}
}

// noteElection shortens the next pause if err indicates an election.
func (s *nodeSearch) noteElection(err error) {
	code, refused := protocol.CodeOf(err)
	s.electionSeen = s.electionSeen || IsRedirect(err) || (refused && IsNoQuorum(code))
}

// fatalErr returns an error if another pass cannot succeed, because every reachable node rejected the client.
func (s *nodeSearch) fatalErr() error {
	if s.anyAccepted {
		return nil
	}
	return s.fatalRefusal
}

// nextPause ends a pass and returns how long to wait before the next one.
func (s *nodeSearch) nextPause() time.Duration {
	var d time.Duration
	if s.electionSeen {
		d = s.cfg.ElectionBackoff(s.electionPauseCount)
		s.electionPauseCount++
	} else {
		d = s.cfg.backoff(s.backoffCount)
		s.backoffCount++
	}
	s.endPass()
	return d
}

func (s *nodeSearch) endPass() {
	s.unconfiguredHints.endPass()
	s.triedAddrs, s.followedHintCount, s.anyAccepted, s.electionSeen, s.fatalRefusal =
		s.triedAddrs[:0], 0, false, false, nil
}

// recordSuccess resets the backoff.
func (s *nodeSearch) recordSuccess() {
	s.endPass()
	s.backoffCount, s.electionPauseCount, s.unconfiguredHints = 0, 0, unconfiguredLeaderHints{}
}

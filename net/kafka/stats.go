package kafka

import (
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/internal/waits"
)

// Stats counts what the listener has done since it started.
type Stats struct {
	// Connections is the number of connections that are open now. Rejected counts those that were refused at the
	// connection limit.
	Connections, Accepted, Rejected uint64
	// Requests counts all requests, and BadRequests those that closed their connection.
	Requests, BadRequests     uint64
	AuthFailures, TLSFailures uint64
	// Stalled counts the connections that were closed because their client had stopped in the middle of a transfer.
	Stalled uint64
	// ProducedMessages and ProducedBytes count the messages and bytes of acknowledged batches, including resends. Sizes
	// are those that the producer sent, before decompression.
	ProducedMessages, ProducedBytes uint64
	RefusedBatches                  uint64
	// SendfileBytes is the part of FetchedBytes that was sent with sendfile.
	FetchedBytes, SendfileBytes uint64
	// SendfileFallbacks counts the times that a response was to be sent from verified files, and was copied instead.
	SendfileFallbacks uint64
	// FollowerBytes is the part of FetchedBytes that this node sent as a follower.
	FollowerBytes uint64
	// SentToFollower and SentToLeader count how often a Fetch response redirected a partition's consumer to a follower,
	// or to the leader.
	SentToFollower, SentToLeader uint64
	// ServesRack is set while this node is a follower that takes the consumers of its rack.
	ServesRack bool
	Share      ShareStats
	// SentToHome counts the requests that the home has served for this secondary.
	SentToHome    uint64
	FetchSessions FetchSessionStats
}

// FetchSessionStats describes the incremental fetch sessions.
type FetchSessionStats struct {
	// Open is the number of sessions in the cache, and Slots is the number of cache slots that they occupy.
	Open, Slots int64
	// Opened counts the sessions that were created. Evicted counts those that were removed for lack of space, and
	// Declined those that were not created for lack of space.
	Opened, Evicted, Declined uint64
	// Incremental counts the requests that have continued a session.
	Incremental uint64
}

// ShareStats sums over all share groups.
type ShareStats struct {
	// Sessions is the number of open share sessions, and Held is the number of records that they have locked.
	Sessions, Held int64
	// These count the records that share consumers have acquired, accepted, released or rejected, and those whose lock
	// has expired.
	Acquired, Accepted, Released, Rejected, Expired uint64
	// Refused counts the members and sessions that were refused because a limit was reached.
	Refused uint64
}

type counters struct {
	// droppedReads counts the reads of which nothing fitted in a Fetch response.
	droppedReads atomic.Uint64
	refusals     waits.Refusals

	acceptedConns, rejectedConns, requests, badRequests, authFailures, tlsFailures atomic.Uint64
	producedMessages, producedBytes, refusedBatches, fetchedBytes                  atomic.Uint64
	forwardedToHome, stalledConns                                                  atomic.Uint64
	sendfileFallbacks                                                              atomic.Uint64
	sendfileBytes, followerBytes, referredToFollower, referredToLeader             atomic.Uint64
}

// Stats returns the current counts.
func (s *Server) Stats() Stats {
	s.mu.Lock()
	defer s.mu.Unlock()
	n, share := &s.counters, &s.shareCoordinator.Counters
	return Stats{
		Connections: uint64(len(s.conns)), Accepted: n.acceptedConns.Load(), Rejected: n.rejectedConns.Load(),
		Requests: n.requests.Load(), BadRequests: n.badRequests.Load(), AuthFailures: n.authFailures.Load(), TLSFailures: n.tlsFailures.Load(),
		ProducedMessages: n.producedMessages.Load(), ProducedBytes: n.producedBytes.Load(), RefusedBatches: n.refusedBatches.Load(),
		FetchedBytes: n.fetchedBytes.Load(), SendfileBytes: n.sendfileBytes.Load(),
		SendfileFallbacks: n.sendfileFallbacks.Load(), Stalled: n.stalledConns.Load(),
		FollowerBytes: n.followerBytes.Load(), SentToFollower: n.referredToFollower.Load(),
		SentToLeader: n.referredToLeader.Load(), ServesRack: s.racks.servesConsumers(new(s.opts.Broker.View())),
		SentToHome: n.forwardedToHome.Load(), FetchSessions: s.fetchSessions.currentStats(time.Now()),
		Share: ShareStats{
			Sessions: share.Sessions.Load(), Held: share.LockedRecords.Load(), Acquired: share.Acquired.Load(),
			Accepted: share.Accepted.Load(), Released: share.Released.Load(), Rejected: share.Rejected.Load(),
			Expired: share.Expired.Load(), Refused: share.RefusedAtLimit.Load(),
		},
	}
}

// Refusals counts the batches that were refused because of the broker's state.
func (s *Server) Refusals() []waits.WaitCount { return s.counters.refusals.Counts() }

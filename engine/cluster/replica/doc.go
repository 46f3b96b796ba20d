// Package replica implements the replication protocol of a cluster as two pure state machines. They do no I/O, have no
// clock, goroutine or lock, and never see the contents of a round.
//
//   - Log, one per shard's journal, numbers a leader's rounds, matches a follower's rounds with the leader's, and
//     computes the commit index. It belongs to the shard's goroutine.
//   - Node, one per broker, forms the cluster, elects the leader of all logs, keeps leases and decides which nodes
//     vote. It belongs to the control goroutine. It returns outputs, which must be carried out in order.
//
// The caller, called the host, connects them. It carries out a Node's FenceLogs, FollowLeader, Lead, PeerJoined,
// PeerLeft and LeaderCommits by calling the Logs on their goroutines, and reports back with Node.Fenced and
// Node.Progress. See also docs/internals/replication.md.
//
// # Terms
//
// The protocol is close to Raft: an epoch is a term, a round is an entry and a promise is a vote. Unlike in Raft, a
// node that lags may win an election, because each node may be ahead in a different log. The winner fetches what it
// lacks before it leads.
//
// A log's end is its newest flushed round. Ends are ordered by epoch and then by index. A log that is fenced at an
// epoch accepts, acknowledges and commits nothing under a lower one. A leader seals a round by stamping it with the
// epoch and the next index. A leader's opening round is the first that it seals in a log. Its base is the committed
// round just before the oldest one that it still has in memory.
//
// Names in capitals are messages between nodes. PREPARE, INSTALL and RESIGN pass between Nodes; see Kind. FLUSHED and
// REJECT are a follower's responses to the rounds of one log.
//
// # Why an election cannot lose a committed round
//
// The argument applies to each log separately. It first assumes that no node loses data.
//
//  1. An epoch has at most one leader. A candidate needs promises from a majority, and a node promises an epoch to
//     one candidate only and persists that before it responds (Node.onPrepare, Node.continueAfterPromise).
//  2. Two logs that hold a round with the same epoch and index are identical up to it. One leader sealed that round,
//     and a node accepts a round only after the one that preceded it on that leader (Log.matchRound).
//  3. The leader of epoch E commits only when a majority has flushed a round R of E itself. That commits R and all
//     earlier rounds (Log.advanceLeaderCommit). So it is enough to show that every later leader holds R. The proof is
//     by induction: take a later epoch L, and assume that every election between E and L chose a log that held R.
//  4. A node fences its logs before it responds, and its promise carries their ends (Node.promiseEpoch). If its flush
//     of R counts in E, the flush therefore came before the fence for L. It has since taken rounds only from logs that
//     hold R, so it still has R, and the end in its promise is at or after R.
//  5. Any two majorities share a node. So the winner of L sees at least one end at or after R (Node.hasElectionQuorum),
//     and it picks the highest end that it sees (Node.becomeElected).
//  6. The log with that end holds R. If the end has epoch E, the leader of E sealed it no earlier than R. Otherwise a
//     leader between E and L sealed it, and that leader held R. Either way, step 2 says that the log equals that
//     leader's up to the end.
//  7. The winner copies that log up to its end, durably, before it seals anything (Node.fetchMissingRounds), so it
//     holds R. A node replaces only rounds that conflict with such a log, so R is never replaced.
//
// None of these steps depends on clocks or leases. Leases keep two nodes from serving clients at the same time, except
// briefly after a process was paused; see Serve. lease.go has the rules for nodes whose leases differ.
//
// # Nodes that lose data
//
// Steps 1 and 4 need a node to remember its promises and its flushed rounds. The protocol allows for three exceptions,
// and in each the node knows of its loss. A loss that it does not detect breaks the argument.
//
// A suspect may have lost flushed rounds, so its end may be too low. Its flushes stop counting toward commits when the
// leader learns of its new Instance. Its promise counts toward the majority of step 1, but step 5 needs two voters, or
// else all three nodes. With all three, the winner sees every copy that is left. R can then be lost only if every node
// that had flushed it has lost it. In that case the election may still succeed, and the earlier rounds that R committed
// may be lost too. EventAllSuspect warns of this only if the winner is itself a suspect.
//
// A learner started with an empty disk, so it may have forgotten promises too. It refuses every candidate, and counts
// toward neither commits nor leases. Suspects and learners become voters once they hold every round whose commit may
// have relied on them; Node.choosePromotionTarget has that argument, which holds for three nodes only. A suspect also
// becomes a voter when it starts to lead.
//
// A follower that lacks the leader's base discards rounds in order to catch up, and keeps its vote. It first persists
// a floor: a committed round at or after the base, and so after every committed round that it discards. Its promises
// carry the floor, and an election that counts one of them fails if the highest end is below it. In step 5 the floor
// thus stands in for the end that the node has given up.
//
// # The outputs of one leadership
//
//	Persist, FenceLogs       the promise to itself; Node.Persisted, Node.Fenced
//	FetchLog                 the rounds that the promises showed to be missing: Log.Adopt, Node.Fetched
//	Lead                     Log.Lead, then Log.Seal for the opening round, in every log
//	PeerJoined               Log.Join; from then on Log.Next, Log.Sent, Log.PeerFlushed, Log.Rejected
//	Serve                    after Node.Opened: the opening rounds are committed (Log.Commit, Log.Opening) and applied
//	StopServing, FenceLogs   a later epoch begins
//
// # What the host must guarantee
//
//   - A Persist is durable before Node.Persisted, and a round before Log.Flushed. A failed write is never reported.
//   - Every log is fenced between FenceLogs and Node.Fenced. Nothing is sent for it under a lower epoch afterwards.
//   - StopServing takes effect before any later output is carried out.
//   - A leader may commit rounds before it has flushed them (Log.Commit above Log.FlushedIndex). They go to neither
//     the store nor readers until it has.
//   - A leader keeps every round in memory until it is committed and flushed locally, so its base is committed.
//   - A voting follower discards rounds only from a log for which Log.Behind is true, and after its floor is durable.
//   - The time passed to Node.Receive is read after the message arrived.
//
// # Deliberate faults
//
// Under the build tag mutants, internal/mutant breaks one rule of the protocol at a time, to check that the tests
// notice. mutants_test.go lists the faults.
//
// This package is part of the broker and is not meant for applications, which use package client.
package replica

package replica

import (
	"cmp"
	"slices"
	"testing"
	"time"
)

// nodeRig is one Node under test. The test plays the other nodes.
type nodeRig struct {
	t   *testing.T
	n   *Node
	now time.Duration
	// ends is what the logs are reported to end with.
	ends []End
	// holdPersist and holdFence keep Persist and FenceLogs from being carried out.
	holdPersist, holdFence bool
	persists               []Persist
	fences                 []FenceLogs
	out                    []Output // since the last call of clear
}

var testCluster = ClusterID{1: 7}

// newNodeRig returns node 1 of three, with two logs, after the lease that it assumes at startup has expired.
func newNodeRig(t *testing.T, state Persistent, ends ...End) *nodeRig {
	t.Helper()
	s := startNodeRig(t, 1, three, state, ends...)
	s.now += DefaultLease
	return s
}

func startNodeRig(t *testing.T, id NodeID, nodes []NodeID, state Persistent, ends ...End) *nodeRig {
	t.Helper()
	rand := uint64(0)
	n, err := New(Config{Self: id, Nodes: nodes, Logs: 2, Rand: func() uint64 { rand += 1 << 32; return rand }}, state, 0)
	if err != nil {
		t.Fatal(err)
	}
	s := &nodeRig{t: t, n: n, ends: ends}
	for len(s.ends) < 2 {
		s.ends = append(s.ends, End{})
	}
	s.drain()
	return s
}

func formed(promised Epoch) Persistent {
	return Persistent{Cluster: testCluster, Logs: 2, Promised: promised}
}

// drain carries out what the node wants, as far as that isn't held back.
func (s *nodeRig) drain() {
	for {
		out := s.n.Take()
		if len(out) == 0 {
			return
		}
		s.out = append(s.out, out...)
		for _, o := range out {
			switch o := o.(type) {
			case Persist:
				s.persists = append(s.persists, o)
			case FenceLogs:
				s.fences = append(s.fences, o)
			default:
			}
		}
		s.release()
	}
}

func (s *nodeRig) release() {
	for !s.holdPersist && len(s.persists) > 0 {
		p := s.persists[0]
		s.persists = s.persists[1:]
		s.n.Persisted(s.now, p.Token)
	}
	for !s.holdFence && len(s.fences) > 0 {
		f := s.fences[0]
		s.fences = s.fences[1:]
		s.n.Fenced(s.now, f.Epoch, slices.Clone(s.ends))
	}
}

// recv delivers a message. Unless it states others, its sender has this node's lease and heartbeat interval.
func (s *nodeRig) recv(from NodeID, m Message) {
	m.Lease, m.Heartbeat = cmp.Or(m.Lease, s.n.cfg.Lease), cmp.Or(m.Heartbeat, s.n.cfg.Heartbeat)
	s.n.Receive(s.now, from, m)
	s.drain()
}

// do calls an input.
func (s *nodeRig) do(f func(now time.Duration)) {
	f(s.now)
	s.drain()
}

// advanceTime ticks the node in small steps for d.
func (s *nodeRig) advanceTime(d time.Duration) {
	for end := s.now + d; s.now < end; {
		s.now = min(s.now+10*time.Millisecond, end)
		s.do(s.n.Tick)
	}
}

func (s *nodeRig) clear() { s.out = nil }

// sent returns the messages of a kind since the last clear.
func (s *nodeRig) sent(k Kind) []SendMessage {
	var list []SendMessage
	for _, m := range outputs[SendMessage](s) {
		if m.Message.Kind == k {
			list = append(list, m)
		}
	}
	return list
}

// only returns the one message of a kind since the last clear.
func (s *nodeRig) only(k Kind) SendMessage {
	s.t.Helper()
	list := s.sent(k)
	if len(list) != 1 {
		s.t.Fatalf("%d messages %v were sent, not one", len(list), k)
	}
	return list[0]
}

// resignation returns the RESIGN for the successor, and checks that the third node was released before it.
func (s *nodeRig) resignation() SendMessage {
	s.t.Helper()
	list := s.sent(KindResign)
	if len(list) != 2 || list[0].Message.Nominated || list[0].Message.Unfit^list[1].Message.Unfit != otherSuccessor {
		s.t.Fatalf("resignations: %+v", list)
	}
	return list[1]
}

// outputs returns the outputs of a type since the last clear.
func outputs[T Output](s *nodeRig) []T {
	var list []T
	for _, o := range s.out {
		if o, ok := o.(T); ok {
			list = append(list, o)
		}
	}
	return list
}

func has[T Output](s *nodeRig) bool { return len(outputs[T](s)) > 0 }

// saw reports whether an event was emitted since the last clear.
func (s *nodeRig) saw(k EventKind) bool {
	return slices.ContainsFunc(outputs[Event](s), func(e Event) bool { return e.What == k })
}

// campaign makes the node a candidate with the pre-votes of the others.
func (s *nodeRig) campaign() {
	s.t.Helper()
	for range 500 { // a leader that has handed over for a full disk waits longest
		if s.n.role == candidate {
			return
		}
		s.advanceTime(10 * time.Millisecond)
		for _, m := range s.sent(KindPreVote) {
			s.recv(m.To, Message{Kind: KindPreVoteAck, Session: m.Message.Session, Granted: true})
		}
		if s.n.role == preCandidate {
			s.clear()
		}
	}
	s.t.Fatal("the node does not stand for election")
}

// lead makes the node lead with the promise of node 2, whose logs end where its own do, and open.
func (s *nodeRig) lead() {
	s.t.Helper()
	s.campaign()
	s.recv(2, Message{Kind: KindPromise, Epoch: s.n.persistentState.Promised, Ends: slices.Clone(s.ends)})
	if s.n.role != leader {
		s.t.Fatalf("the node is %s", s.n.Role())
	}
	s.progress(1, 1)
	s.do(func(now time.Duration) { s.n.Opened(now, s.n.persistentState.Promised) })
	s.clear()
}

// progress reports where both logs of a leader are.
func (s *nodeRig) progress(last, commit Index, peers ...PeerProgress) {
	for k := range 2 {
		s.do(func(now time.Duration) {
			s.n.Progress(now, k, &Progress{Epoch: s.n.persistentState.Promised, Leading: true, Last: last, Commit: commit, Peers: peers})
		})
	}
}

// ack acknowledges a heartbeat on behalf of a follower.
func (s *nodeRig) ack(from NodeID, standing Standing) {
	s.recv(from, Message{Kind: KindHeartbeatAck, Epoch: s.n.persistentState.Promised, Sent: s.now, Instance: Instance(from), Standing: standing})
}

// follow makes the node follow node 2 in an epoch, with a lease from now.
func (s *nodeRig) follow(epoch Epoch) {
	s.t.Helper()
	s.recv(2, Message{Kind: KindHeartbeat, Epoch: epoch, Sent: 5})
	if l, e := s.n.Leader(); l != 2 || e != epoch {
		s.t.Fatalf("the node follows %d in epoch %d", l, e)
	}
}

// wantYieldingVote checks that the node grants a pre-vote, and tells the candidate not to wait for its own campaign.
func (s *nodeRig) wantYieldingVote(candidate NodeID) {
	s.t.Helper()
	s.clear()
	s.recv(candidate, Message{Kind: KindPreVote, Epoch: s.n.persistentState.Promised + 1, Session: 1})
	if m := s.only(KindPreVoteAck).Message; !m.Granted || m.Reason != NoVote {
		s.t.Errorf("granted is %v with reason %v, so a candidate with an incomplete log cannot win", m.Granted, m.Reason)
	}
}

package replica

import (
	"testing"
	"time"
)

// unformed returns a node that belongs to no cluster.
func unformed(t *testing.T, id NodeID, state Persistent) *nodeRig {
	t.Helper()
	s := startNodeRig(t, id, three, state)
	s.advanceTime(10 * time.Millisecond)
	return s
}

// recvProbeAck delivers another node's response to a probe.
func (s *nodeRig) recvProbeAck(from NodeID, stage Stage, cluster ClusterID, instance Instance) {
	s.recv(from, Message{Kind: KindProbeAck, Stage: stage, Cluster: cluster, Logs: 2, Instance: instance, Session: uint64(s.n.Instance())})
}

func (s *nodeRig) recvFormAck(from NodeID, instance Instance) {
	s.recv(from, Message{Kind: KindFormAck, Stage: Forming, Cluster: s.n.persistentState.Cluster, Logs: 2, Instance: instance})
}

func TestForming_NeedsAllNodesAndTheirAcknowledgement(t *testing.T) {
	s := unformed(t, 1, Persistent{})
	s.recvProbeAck(2, Empty, ClusterID{}, 22)
	s.advanceTime(5 * time.Second)
	if has[Persist](s) {
		t.Fatal("a cluster is formed without node 3")
	}
	s.recvProbeAck(3, Empty, ClusterID{}, 33)
	if st := s.n.State(); !st.Forming || st.Cluster == (ClusterID{}) || st.Logs != 2 {
		t.Fatalf("%+v", st)
	}
	s.advanceTime(time.Second)
	s.recvFormAck(2, 22)
	s.recvFormAck(2, 22)
	s.recvFormAck(3, 99) // an earlier instance
	if !s.n.State().Forming || has[FormedCluster](s) {
		t.Error("formed without node 3's acknowledgement")
	}
	for _, m := range s.sent(KindForm) {
		if m.Message.Session != uint64(m.To)*11 || m.Message.Cluster != s.n.State().Cluster {
			t.Fatalf("%+v", m)
		}
	}
	s.recvFormAck(3, 33)
	if st := s.n.State(); st.Forming || st.Promised != 1 || st.Learner || len(outputs[FormedCluster](s)) != 1 {
		t.Errorf("%+v", st)
	}
	formed, fenced := -1, -1
	for i, o := range s.out {
		switch o.(type) {
		case FormedCluster:
			formed = i
		case FenceLogs:
			fenced = i
		default:
		}
	}
	if fenced < formed {
		t.Error("logs are fenced before they are made")
	}
}

func TestForming_ANewClusterElectsAtOnce(t *testing.T) {
	for _, tt := range []struct {
		name  string
		stage Stage // of the others
		elect bool
	}{
		{"nobody has granted a lease", Empty, true},
		{"this node may have, and lost its disk", Formed, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s, x := unformed(t, 1, Persistent{}), ClusterID{}
			if tt.stage == Formed {
				x = ClusterID{1}
			}
			s.recvProbeAck(2, tt.stage, x, 22)
			s.recvProbeAck(3, tt.stage, x, 33)
			s.recvFormAck(2, 22)
			s.recvFormAck(3, 33)
			if !has[FormedCluster](s) {
				t.Fatalf("%+v", s.n.State())
			}
			s.advanceTime(s.n.cfg.Lease / 2)
			if elects := len(s.sent(KindPreVote)) > 0; elects != tt.elect {
				t.Errorf("half a lease later it stands for election: %t", elects)
			}
		})
	}
}

func TestForming_OnlyTheLowestIDForms(t *testing.T) {
	s := unformed(t, 2, Persistent{})
	s.recvProbeAck(1, Empty, ClusterID{}, 11)
	s.recvProbeAck(3, Empty, ClusterID{}, 33)
	s.advanceTime(5 * time.Second)
	if has[Persist](s) {
		t.Error("node 2 forms a cluster")
	}
}

func TestForming_APersistedIDIsNeverDropped(t *testing.T) {
	x, y := ClusterID{1}, ClusterID{2}
	// The node that forms lost its disk when some had persisted x.
	s := unformed(t, 1, Persistent{})
	s.recvProbeAck(2, Forming, x, 22)
	s.recvProbeAck(3, Empty, ClusterID{}, 33)
	if st := s.n.State(); st.Cluster != x || !st.Forming {
		t.Errorf("%+v", st)
	}
	// It was restarted before all had.
	s = unformed(t, 1, Persistent{Cluster: x, Logs: 2, Forming: true})
	s.recvProbeAck(2, Empty, ClusterID{}, 22)
	s.recvProbeAck(3, Forming, x, 33)
	s.recvFormAck(2, 22)
	s.recvFormAck(3, 33)
	if st := s.n.State(); st.Cluster != x || st.Forming {
		t.Errorf("%+v", st)
	}
	// Two ids.
	s = unformed(t, 1, Persistent{Cluster: x, Logs: 2, Forming: true})
	s.recvProbeAck(2, Forming, y, 22)
	s.recvProbeAck(3, Empty, ClusterID{}, 33)
	s.recvFormAck(2, 22)
	s.recvFormAck(3, 33)
	if !s.n.State().Forming || !s.saw(EventForeignCluster) {
		t.Errorf("%+v", s.n.State())
	}
}

func TestForming_FormIsForTheInstanceThatSaidItIsEmpty(t *testing.T) {
	x := ClusterID{1}
	s := unformed(t, 2, Persistent{})
	m := Message{Kind: KindForm, Stage: Forming, Cluster: x, Logs: 2, Instance: 11}
	s.recv(1, m)
	if has[Persist](s) {
		t.Error("what was said to an earlier instance is taken: it may have taken part in elections since")
	}
	m.Session = uint64(s.n.Instance())
	s.holdPersist = true
	s.recv(1, m)
	if len(s.sent(KindFormAck)) > 0 {
		t.Error("acknowledged before it is durable")
	}
	s.recv(1, Message{Kind: KindProbe, Instance: 11})
	if len(s.sent(KindProbeAck)) > 0 {
		t.Error("what isn't durable is told")
	}
	s.holdPersist = false
	s.release()
	s.drain()
	if a := s.only(KindFormAck).Message; a.Cluster != x || a.Instance != s.n.Instance() {
		t.Errorf("%+v", a)
	}
	m.Cluster = ClusterID{9}
	s.recv(1, m)
	if s.n.State().Cluster != x || !s.saw(EventForeignCluster) {
		t.Errorf("%+v", s.n.State())
	}
}

func TestForming_AnEmptyNodeIsALearnerWhereAClusterIs(t *testing.T) {
	x := ClusterID{1}
	s := unformed(t, 1, Persistent{})
	s.recvProbeAck(2, Empty, ClusterID{}, 22)
	s.recv(3, Message{Kind: KindProbeAck, Stage: Formed, Cluster: x, Logs: 2, Instance: 33, Session: 12345})
	if has[Persist](s) {
		t.Fatal("an answer to an earlier instance is believed")
	}
	s.recvProbeAck(3, Formed, x, 33)
	if st := s.n.State(); st.Cluster != x || !st.Learner || s.n.Standing() != Learner || st.Promised != 0 {
		t.Errorf("%+v", st)
	}
	if f := outputs[FormedCluster](s); len(f) != 1 || f[0].Logs != 2 {
		t.Errorf("%+v", f)
	}
}

func TestForming_ANodeThatTookPartCompletes(t *testing.T) {
	x := ClusterID{1}
	s := unformed(t, 2, Persistent{Cluster: x, Logs: 2, Forming: true})
	s.recvProbeAck(1, Formed, ClusterID{9}, 11)
	if !s.n.State().Forming || !s.saw(EventForeignCluster) {
		t.Fatalf("%+v", s.n.State())
	}
	s.recvProbeAck(3, Formed, x, 33)
	if st := s.n.State(); st.Forming || st.Learner || st.Promised != 1 || s.n.Standing() != Voter {
		t.Errorf("%+v", st)
	}
}

func TestForming_ElectionsWaitForIt(t *testing.T) {
	s := unformed(t, 2, Persistent{Cluster: ClusterID{1}, Logs: 2, Forming: true})
	for _, m := range []Message{
		{Kind: KindPreVote, Epoch: 2}, {Kind: KindPrepare, Epoch: 2}, {Kind: KindHeartbeat, Epoch: 2}, {Kind: KindInstall, Epoch: 2},
	} {
		s.recv(1, m)
	}
	if has[Persist](s) || len(s.sent(KindPreVoteAck))+len(s.sent(KindPromise))+len(s.sent(KindHeartbeatAck)) > 0 {
		t.Error("it takes part before it belongs to a formed cluster")
	}
}

func TestForming_ChoosesTheNumberOfLogs(t *testing.T) {
	none, older := Message{Logs: 1}, Message{Logs: 5} // older versions do not set Confirmed
	requires := func(logs uint16) Message { return Message{Logs: logs, Confirmed: true} }
	for name, c := range map[string]struct {
		required bool // this node's 2
		peers    [2]Message
		want     uint16 // 0: the cluster does not form
	}{
		"this node's default":             {false, [2]Message{none, none}, 2},
		"this node's setting":             {true, [2]Message{none, requires(2)}, 2},
		"a peer's setting":                {false, [2]Message{none, requires(1)}, 1},
		"an older peer's setting":         {false, [2]Message{older, none}, 5},
		"a number out of range":           {false, [2]Message{requires(MaxLogs + 1), requires(0)}, 2},
		"a peer contradicts this node":    {true, [2]Message{requires(1), none}, 0},
		"the peers contradict each other": {false, [2]Message{older, requires(3)}, 0},
		"a forming that was interrupted": {
			true, [2]Message{requires(3), {Stage: Forming, Cluster: ClusterID{1}, Logs: 4}}, 4,
		},
	} {
		s := unformed(t, 1, Persistent{})
		s.n.cfg.LogsRequired = c.required
		for i, m := range c.peers {
			m.Kind, m.Instance, m.Session = KindProbeAck, Instance(22+i), uint64(s.n.Instance())
			s.recv(NodeID(2+i), m)
		}
		if refused := c.want == 0; s.n.State().Logs != c.want || s.saw(EventLogsDiffer) != refused ||
			has[Persist](s) == refused {
			t.Errorf("%s: state %+v, want %d logs", name, s.n.State(), c.want)
		}
	}
}

func TestForming_ResumesOnceTheSettingsAgree(t *testing.T) {
	s := unformed(t, 1, Persistent{})
	s.recv(2, Message{Kind: KindProbeAck, Logs: 5, Instance: 22, Session: uint64(s.n.Instance())})
	s.recvProbeAck(3, Empty, ClusterID{}, 33)
	s.advanceTime(5 * time.Second)
	if has[Persist](s) {
		t.Fatalf("formed despite the conflict: %+v", s.n.State())
	}
	s.recvProbeAck(2, Empty, ClusterID{}, 23)
	if s.n.State().Logs != 2 {
		t.Errorf("after node 2 was corrected: %+v", s.n.State())
	}
}

func TestForming_KeepsThePersistedNumberOfLogsAfterACrash(t *testing.T) {
	s := unformed(t, 1, Persistent{Cluster: ClusterID{1}, Logs: 7, Forming: true})
	for _, id := range []NodeID{2, 3} {
		s.recvProbeAck(id, Empty, ClusterID{}, Instance(id))
		s.recvFormAck(id, Instance(id))
	}
	if f := outputs[FormedCluster](s); len(f) != 1 || f[0].Logs != 7 {
		t.Errorf("formed %+v, want 7 logs", f)
	}
}

func TestForming_ReportsOnlyARequiredNumberOfLogs(t *testing.T) {
	for required, want := range map[bool]uint16{false: 1, true: 2} {
		s := unformed(t, 2, Persistent{})
		s.n.cfg.LogsRequired = required
		if m := s.n.formationMessage(KindProbeAck, 11); m.Logs != want || m.Confirmed != required {
			t.Errorf("required %v: %+v", required, m)
		}
	}
}

func TestForming_ASingleNodeFormsLeadsAndServes(t *testing.T) {
	s := startNodeRig(t, 1, []NodeID{1}, Persistent{})
	s.advanceTime(3 * time.Second)
	if !has[FormedCluster](s) || len(outputs[Lead](s)) != 1 {
		t.Fatalf("%s, %+v", s.n.Role(), s.n.State())
	}
	s.progress(1, 1)
	s.do(func(now time.Duration) { s.n.Opened(now, s.n.persistentState.Promised) })
	if !s.n.Serving(s.now) || s.n.quorumReporter.reported.State != Healthy {
		t.Errorf("%+v", s.n.quorumReporter.reported)
	}
	s.advanceTime(time.Minute)
	if !s.n.Serving(s.now) {
		t.Error("it does not go on serving")
	}
	// Each start is an epoch of its own.
	again := startNodeRig(t, 1, []NodeID{1}, s.n.State())
	again.advanceTime(3 * time.Second)
	if l := outputs[Lead](again); len(l) != 1 || l[0].Epoch != s.n.persistentState.Promised+1 {
		t.Errorf("%+v", l)
	}
}

package admin

import (
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/stat"
)

// Broker is the response of /broker.
type Broker struct {
	NodeID        int    `json:"node_id"`
	UptimeSeconds int64  `json:"uptime_s"`
	Connections   int64  `json:"connections"`
	Version       string `json:"version"`
	IOBackend     string `json:"io_backend"`
	IOReason      string `json:"io_reason,omitempty"`
	Healthy       bool   `json:"healthy"`
	State         string `json:"state"`
	MetadataState string `json:"metadata_state"`
	WritesFenced  bool   `json:"writes_fenced,omitempty"`
	Rack          string `json:"rack,omitempty"`

	Backups []stat.Backup `json:"backups,omitempty"`
}

// Leader is the response of /leader.
type Leader struct {
	LeaderID    int    `json:"leader_id"`
	LeaderEpoch uint32 `json:"leader_epoch"`
	QuorumState string `json:"quorum_state"`
	Nodes       int    `json:"nodes"` // of the cluster; 1 for a single node
}

func topicOf(t *coord.TopicStats, parts bool) stat.Topic {
	v := stat.Topic{
		Name: t.Name, Partitions: t.Partitions, State: t.State, CreatedEpoch: t.CreatedEpoch, ID: t.ID,
		Durability: t.Durability, Produced: t.Produced, Bytes: t.ProducedBytes,
		Delivered: t.Delivered, Dropped: t.Dropped, DLQ: t.DLQ,
		RetentionMs: t.Retention.Ms, RetentionBytes: t.Retention.Bytes, RetentionUnread: t.Retention.UnreadText(), Index: t.Index,
		MaxKeyBytes: t.MaxKeyBytes, Spread: spreadOf(t), Messages: t.Messages, DiskBytes: t.DiskBytes,
		DedupIDs: t.DedupIDs, KeyHash: t.KeyHash,
	}
	if t.Kafka != "" {
		v.Kafka = t.Kafka.Map()
	}
	if i := &t.Import; i.Imported() {
		v.Import = &stat.Import{
			State: i.State.String(), SourceClusterID: i.Source.ClusterID,
			SourceTopicID: base64.RawURLEncoding.EncodeToString(i.Source.TopicID[:]),
		}
	}
	v.Definition, v.Compaction = definitionOf(t), compactionOf(t.Compaction)
	for _, h := range t.RetentionHolds {
		v.RetentionHolds = append(v.RetentionHolds, stat.RetentionHold{Group: h.Group, Messages: h.Messages, Bytes: h.Bytes, Members: h.Members})
	}
	if parts {
		for i, p := range t.Parts {
			v.PartitionStats = append(v.PartitionStats, stat.Partition{Partition: i, FirstSeq: p.FirstSeq, LastSeq: p.LastSeq, Depth: p.Depth})
			if i < len(t.Shards) {
				v.PartitionStats[i].Shard = &t.Shards[i]
			}
		}
	}
	return v
}

func groupOf(g *coord.GroupStats, detail bool) stat.Group {
	v := stat.Group{
		Group: g.Name, Topic: g.Topic, Lag: g.Lag, State: g.State, InFlight: g.InFlight, Waiting: g.Waiting, Delayed: g.Delayed,
		Published: g.Published, Acknowledged: g.Acknowledged, Dropped: g.Dropped, DLQ: g.DLQ, Retries: g.Retries,
		MembershipEpoch: g.MembershipEpoch, AssignmentEpoch: g.AssignmentEpoch,
		Skipped: g.Skipped, Due: g.Due, HandoverTimeouts: g.HandoverTimeouts, IdleMs: g.Idle.Milliseconds(),
		Type: stat.TypeNative, Stall: g.Stall, OldestDue: g.OldestDue, LimitedBy: g.LimitedBy,
		LagMs: lagIfMeasured(g, g.LagMs), TotalLag: g.OmittedLag,
	}
	for i := range g.Parts {
		v.TotalLag += g.Parts[i].Lag
	}
	if !detail {
		return v
	}
	v.Settings = settingsOf(&g.Settings)
	for _, m := range g.Members {
		v.Members = append(v.Members, stat.Member{
			Member: m.ID, AssignmentEpoch: m.AssignmentEpoch, OwnershipEpoch: m.OwnershipEpoch, Lag: m.Lag, InstalledEpoch: m.InstalledEpoch,
			Connected: m.Connected, Addr: m.Addr, InFlight: m.InFlight, MemberStr: stat.IDString(m.ID),
			Client: m.Client, User: m.User, HTTP: m.HTTP,
		})
	}
	for i, p := range g.Parts {
		part := stat.GroupPartition{
			Partition: i, Member: p.Member, OwnershipEpoch: p.OwnershipEpoch, Installed: p.Installed,
			AckFloor: p.AckFloor, LastSeq: p.LastSeq, Lag: p.Lag, InFlight: p.InFlight, MemberStr: stat.IDString(p.Member),
			Stall: p.Stall, LagMs: lagIfMeasured(g, p.LagMs),
		}
		for _, r := range p.Unsettled {
			part.Unsettled = append(part.Unsettled, stat.Range{First: uint64(r.First), Last: uint64(r.Last)})
		}
		v.Partitions = append(v.Partitions, part)
	}
	return v
}

// lagIfMeasured returns the JSON form of the lag of g or of one of its partitions.
func lagIfMeasured(g *coord.GroupStats, ms int64) *int64 {
	if !g.LagMeasured {
		return nil
	}
	return &ms
}

func settingsOf(s *coord.GroupSettings) *stat.GroupSettings {
	v := &stat.GroupSettings{
		Broadcast: s.Broadcast, LeaseMs: s.Lease.Milliseconds(), MaxAttempts: s.MaxAttempts, Ordered: s.Ordered, Retry: s.Retry,
		Start: "earliest", Strategy: s.Strategy, HandoverMs: s.Handover.Milliseconds(), IdleExpiryMs: s.IdleExpiry.Milliseconds(),
		Shared: s.Shared, MaxMembers: s.MaxMembers, Tags: s.Tags, Paused: s.Paused, MaxAgeMs: s.MaxAge.Milliseconds(),
		MaxInFlight: s.MaxInFlight, MaxRatePerMinute: s.MaxRatePerMinute,
	}
	if s.StartLatest {
		v.Start = "latest"
	}
	for _, d := range s.RetryDelays {
		v.RetryDelaysMs = append(v.RetryDelaysMs, d.Milliseconds())
	}
	return v
}

// topicsOf lists the topics called name, or all of them for "".
func topicsOf(s *coord.Stats, name string, parts bool) []stat.Topic {
	list := []stat.Topic{} // an empty list is [], not null
	for i := range s.Topics {
		if t := &s.Topics[i]; name == "" || t.Name == name {
			list = append(list, topicOf(t, parts))
		}
	}
	slices.SortStableFunc(list, func(a, b stat.Topic) int { return strings.Compare(a.Name, b.Name) })
	return list
}

// groupsOf lists the groups called name that read topic; "" stands for any.
func groupsOf(s *coord.Stats, topic, name string, detail bool) []stat.Group {
	list := []stat.Group{}
	for _, g := range selectGroups(s, topic, name) {
		list = append(list, groupOf(g, detail))
	}
	return list
}

func beginJSON(w http.ResponseWriter, status int) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
}

func reply(w http.ResponseWriter, status int, v any) {
	beginJSON(w, status)
	enc := json.NewEncoder(w)
	enc.SetIndent("", "  ")
	_ = enc.Encode(v) // the only error is that the client has gone
}

func (s *Server) healthz(w http.ResponseWriter, _ *http.Request) {
	ok, state := s.opts.Source.Healthy()
	status := http.StatusOK
	if !ok {
		status = http.StatusServiceUnavailable
	}
	reply(w, status, struct {
		Healthy bool   `json:"healthy"`
		State   string `json:"state"`
	}{ok, state})
}

func noTopic(w http.ResponseWriter) {
	http.Error(w, "there is no topic of this name; /topics lists them", http.StatusNotFound)
}

// LeaderHeader is set when a follower is asked for the leader's view. It has the leader's node id and client address.
const LeaderHeader = "Mortarmq-Leader"

// MajorityHeader is "lost" in the response of a leader that has lost touch with the majority: another node may lead,
// and know more.
const MajorityHeader = "Mortarmq-Majority"

// view is snapshot for those who may ask for the leader's view, with leader=required: another node refuses then, since what
// it knows is older.
func (s *Server) view(w http.ResponseWriter, r *http.Request, q coord.Query) (*Snapshot, bool) {
	snap, err := s.visibleSnapshot(r, q)
	// A node whose data is not open, as behind a stalled disk, may still know the leader.
	knowsRole := err == nil || (snap != nil && snap.LeaderAddr != "")
	if knowsRole && r.FormValue("leader") == "required" && snap.LeaderID != snap.NodeID {
		if snap.LeaderID >= 0 {
			w.Header().Set(LeaderHeader, strings.TrimSpace(fmt.Sprintf("%d %s", snap.LeaderID, snap.LeaderAddr)))
		}
		http.Error(w, notLeading(snap), http.StatusMisdirectedRequest)
		return nil, false
	}
	if err != nil {
		replyUnavailable(w, err)
		return nil, false
	}
	if (q.Topics || q.Groups) && snap.Placement.Spans(q.Topic) {
		w.Header().Set(SpreadHeader, hex.EncodeToString(snap.ClusterID[:]))
	}
	if snap.NoMajority {
		w.Header().Set(MajorityHeader, "lost")
	}
	return snap, true
}

// notLeading responds to a request for the leader's view with where to find the leader.
func notLeading(snap *Snapshot) string {
	if snap.LeaderID < 0 {
		return fmt.Sprintf("node %d does not lead, and knows no leader at the moment", snap.NodeID)
	}
	return fmt.Sprintf("node %d does not lead: ask node %d", snap.NodeID, snap.LeaderID)
}

func (s *Server) broker(w http.ResponseWriter, r *http.Request) {
	snap, ok := s.snapshot(w, r, coord.Query{})
	if !ok {
		return
	}
	healthy, state := s.opts.Source.Healthy()
	reply(w, http.StatusOK, Broker{
		NodeID: snap.NodeID, UptimeSeconds: int64(snap.Uptime.Seconds()), Connections: snap.Connections,
		Version: snap.Version, IOBackend: snap.IOBackend, IOReason: snap.IOReason, Rack: snap.Rack,
		Healthy: healthy, State: state, MetadataState: snap.Coord.MetadataState, WritesFenced: snap.Coord.Fenced,
		Backups: snap.Backups,
	})
}

func (s *Server) leader(w http.ResponseWriter, r *http.Request) {
	if snap, ok := s.view(w, r, coord.Query{}); ok {
		reply(w, http.StatusOK, Leader{snap.LeaderID, snap.Coord.Epoch, snap.Quorum.String(), snap.Nodes})
	}
}

func (s *Server) topics(w http.ResponseWriter, r *http.Request) {
	if snap, ok := s.view(w, r, coord.Query{Topics: true}); ok {
		reply(w, http.StatusOK, withVisibleGroups(topicsOf(snap.Coord, "", false), filterOf(r)))
	}
}

func (s *Server) groups(w http.ResponseWriter, r *http.Request) {
	topic := r.FormValue("topic")
	snap, ok := s.view(w, r, coord.Query{Topics: topic != "", Groups: true, OmitGroupParts: true, Topic: topic})
	switch {
	case !ok:
	case topic != "" && len(topicsOf(snap.Coord, topic, false)) == 0:
		noTopic(w)
	default:
		reply(w, http.StatusOK, withKafkaGroups(groupsOf(snap.Coord, topic, "", false), snap.Kafka))
	}
}

func (s *Server) members(w http.ResponseWriter, r *http.Request) {
	name, topic := r.PathValue("name"), r.FormValue("topic")
	snap, ok := s.snapshot(w, r, coord.Query{Groups: true, Topic: topic, Group: name})
	if !ok {
		return
	}
	list := groupsOf(snap.Coord, topic, name, true)
	switch len(list) {
	case 0:
		http.Error(w, "there is no such group that your grants cover; see /groups", http.StatusNotFound)
	case 1:
		reply(w, http.StatusOK, append([]stat.Member{}, list[0].Members...)) // an empty list is [], not null
	default:
		http.Error(w, "several topics have a group of this name: add ?topic=NAME", http.StatusConflict)
	}
}

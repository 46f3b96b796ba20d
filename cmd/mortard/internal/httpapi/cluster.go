package httpapi

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/cmd/internal/msgjson"
	"github.com/mortarmq/mortarmq/cmd/mortard/internal/monitor"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/net/admin"
	netclient "github.com/mortarmq/mortarmq/net/client"
)

type cluster struct {
	Time         string      `json:"time" doc:"When the figures were taken"`
	User         string      `json:"user"`
	NodeID       int         `json:"node_id" doc:"The node that responded"`
	Version      string      `json:"version"`
	UptimeS      int64       `json:"uptime_s"`
	IOBackend    string      `json:"io_backend"`
	Healthy      bool        `json:"healthy"`
	State        string      `json:"state"`
	LeaderID     int         `json:"leader_id"`
	LeaderEpoch  uint32      `json:"leader_epoch"`
	QuorumState  string      `json:"quorum_state" enum:"healthy,soft,read_only"`
	FeatureLevel uint16      `json:"feature_level"`
	Connections  int64       `json:"connections"`
	Nodes        []nodeState `json:"nodes"`
	Totals       totals      `json:"totals" doc:"Over the topics and groups that the caller may see"`
	Latency      *latency    `json:"latency,omitempty" doc:"From publish to acknowledgement over the last minute; only the leader has it"`
	View
}

type nodeState struct {
	NodeID      int      `json:"node_id"`
	ClientAddr  string   `json:"client_addr"`
	Reachable   bool     `json:"reachable"`
	DiskFull    bool     `json:"disk_full"`
	LagBytes    *float64 `json:"lag_bytes,omitempty"`
	FlushMs     *float64 `json:"flush_ms,omitempty"`
	RoundTripMs *float64 `json:"round_trip_ms,omitempty"`
}

type totals struct {
	Topics       int    `json:"topics"`
	Groups       int    `json:"groups"`
	Published    uint64 `json:"published"`
	Bytes        uint64 `json:"bytes"`
	Acknowledged uint64 `json:"acknowledged"`
	DeadLettered uint64 `json:"dead_lettered"`
	Messages     uint64 `json:"messages" doc:"Messages that are stored now"`
	DiskBytes    uint64 `json:"disk_bytes" doc:"Bytes that the topics take on this node's disk"`
	Due          uint64 `json:"due" doc:"Messages that are due and not acknowledged, plus the lag of Kafka groups"`
}

type latency struct {
	P50Ms float64 `json:"p50_ms"`
	P99Ms float64 `json:"p99_ms"`
}

func (a *API) getCluster(ctx context.Context, _ *struct{}) (cluster, error) {
	snap, err := a.snapshot(ctx, coord.Query{})
	if snap == nil {
		return cluster{}, err
	}
	who := callerOf(ctx)
	out := cluster{
		Time: msgjson.Time(time.Now()), User: who.User(), NodeID: snap.NodeID, Version: snap.Version, UptimeS: int64(snap.Uptime.Seconds()), IOBackend: snap.IOBackend,
		LeaderID: -1, QuorumState: snap.Quorum.String(), Connections: snap.Connections, Nodes: a.nodes(snap), View: View{true},
	}
	out.Healthy, out.State = a.opts.Source.Healthy()
	if s := snap.Coord; s != nil { // nil while the node recovers its data
		out.LeaderID, out.LeaderEpoch, out.FeatureLevel, out.Stale = snap.LeaderID, s.Epoch, s.FeatureLevel, stale(snap)
		census, err := a.monitor.Census(ctx)
		if err != nil {
			return out, err
		}
		out.Time, out.Totals = msgjson.Time(census.Taken), totalsOf(who, census)
		if s.E2E.Count > 0 {
			out.Latency = &latency{s.E2E.P50Ms, s.E2E.P99Ms}
		}
	}
	return out, nil
}

func totalsOf(who *caller, c *monitor.Census) (sum totals) {
	all := who.sees("*", "*")
	for name, t := range c.Topics {
		if all || who.sees(name, "") {
			sum.Topics++
			sum.Published += t.Produced
			sum.Bytes += t.ProducedBytes
			sum.Acknowledged += t.Delivered
			sum.DeadLettered += t.DeadLettered
			sum.Messages += t.Messages
			sum.DiskBytes += t.DiskBytes
		}
	}
	for name, g := range c.Groups {
		if all || who.sees(name.Topic, name.Group) {
			sum.Groups++
			sum.Due += g.Due
		}
	}
	return sum
}

// nodes collects each node's figures from the peer metrics. Of several shards or lanes, the worst counts.
func (a *API) nodes(snap *admin.Snapshot) []nodeState {
	list := []nodeState{}
	addrs := a.opts.Nodes()
	for _, id := range slices.Sorted(maps.Keys(addrs)) {
		worst := func(metric string, scale float64) (value *float64) {
			for _, c := range snap.Peers {
				if c.Name == metric && c.Peer == strconv.Itoa(id) && (value == nil || c.Value*scale > *value) {
					value = new(c.Value * scale)
				}
			}
			return value
		}
		set := func(metric string) bool { v := worst(metric, 1); return v != nil && *v > 0 }
		list = append(list, nodeState{
			NodeID: id, ClientAddr: addrs[id], Reachable: id == snap.NodeID || set("mortarmq_peer_connected"), DiskFull: set("mortarmq_disk_full"),
			LagBytes: worst("mortarmq_replica_lag_bytes", 1), FlushMs: worst("mortarmq_replica_flush_seconds", 1000), RoundTripMs: worst("mortarmq_peer_round_trip_seconds", 1000),
		})
	}
	return list
}

type connectionList struct {
	Connections []connection `json:"connections" doc:"Oldest first"`
	Total       int          `json:"total"`
}

type connection struct {
	ID        uint64 `json:"id"`
	Addr      string `json:"addr"`
	User      string `json:"user"`
	Client    string `json:"client" maxLength:"128" doc:"The client's own name, Kafka or RocketMQ client id, or User-Agent"`
	Transport string `json:"transport"`
	Version   uint8  `json:"protocol_version"`
	AgeS      int64  `json:"age_s"`
	BytesIn   uint64 `json:"bytes_in"`
	BytesOut  uint64 `json:"bytes_out"`
}

func (a *API) listConnections(_ context.Context, in *Paging) (connectionList, error) {
	all := slices.DeleteFunc(a.opts.Connections(), func(c netclient.Connection) bool {
		return !strings.Contains(c.Addr, in.Contains) && !strings.Contains(c.User, in.Contains) &&
			!strings.Contains(c.Client, in.Contains)
	})
	out := connectionList{Connections: []connection{}, Total: len(all)}
	for _, c := range page(all, *in) {
		out.Connections = append(out.Connections, connection{
			c.ID, c.Addr, c.User, c.Client, c.Transport, c.Version, int64(c.Age.Seconds()), c.BytesIn, c.BytesOut,
		})
	}
	return out, nil
}

package broker

import (
	"context"
	"log/slog"
	"time"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/health"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/net/admin"
)

// report returns the broker's condition. It never blocks.
func (s *source) report() health.Report {
	r := s.serviceReport()
	r.StalledLoops, r.LostPorts = s.loops.names(), s.lostPorts()
	r.Healthy = r.Healthy && len(r.StalledLoops) == 0 && len(r.LostPorts) == 0
	r.Add(health.Clock(s.clockStatus(), s.privateNames))
	if srv := s.kafka.Load(); srv != nil {
		offsets, members := srv.CorruptGroups()
		r.Add(health.CorruptKafkaGroups(offsets, members, s.privateNames))
	}
	if cluster := s.KafkaCluster(); cluster != nil {
		r.Add(health.SilentReplicaGroups(len(cluster.Silent)))
	}
	r.Add(health.Logs(s.diagnostics.logs.Stats()), s.security.remarks())
	return r
}

// serviceReport covers the broker's role and its data.
func (s *source) serviceReport() health.Report {
	hasClientPort := s.client.Load() != nil
	b := s.currentBackend()
	switch {
	case s.stopping.Load():
		return health.Report{State: "stopping"}
	case b == nil, !hasClientPort && s.clusterNode() != nil: // a node recovers after it has opened
		return health.Report{State: "starting: the data directory is being recovered"}
	case !hasClientPort:
		return health.Report{State: "starting"}
	}
	e := b.currentEngine()
	r := b.roleReport(e)
	if r.Healthy {
		r.Add(health.Losses(e.Losses(), s.privateNames), health.RetentionHolds(e.RetentionHolds(), s.privateNames),
			health.CompactionStalls(e.CompactionStalls(), s.privateNames),
			health.UnconfirmedShares(e.UnconfirmedShares()), health.KafkaTransactions(e.KafkaTxStats()))
	}
	return r
}

// Healthy implements admin.Source.
func (s *source) Healthy() (ok bool, state string) {
	r := s.report()
	return r.Healthy, r.String()
}

// Ready implements admin.ReadySource.
func (s *source) Ready(scope admin.ReadyScope) (ok bool, state string) {
	r, n := s.report(), s.clusterNode()
	if !r.Healthy || n == nil {
		return r.Healthy, r.String()
	}
	if scope == admin.ReadyNode {
		// The leader always stays in service: clients have no other way in while both followers wait for their link.
		return n.Status().Serving || n.mesh().Joined(), r.String()
	}
	ok, conditions := n.mesh().ClusterReady()
	r.Add(conditions)
	return ok, r.String()
}

// healthLogInterval is how often a standalone broker checks whether its health has changed.
const healthLogInterval = time.Second

// logHealthChanges logs each change of a standalone broker's health until ctx ends, such as a disk that fills up.
func logHealthChanges(ctx context.Context, log *slog.Logger, report func() health.Report) {
	last := report().String()
	for ctxtime.Sleep(ctx, healthLogInterval) == nil {
		r := report()
		if r.String() == last || ctx.Err() != nil {
			continue
		}
		last = r.String()
		level := slog.LevelInfo
		if r.NeedsAttention() {
			level = slog.LevelWarn
		}
		log.Log(ctx, level, "broker state changed", logevent.BrokerStateChanged.Attr(), "state", last)
	}
}

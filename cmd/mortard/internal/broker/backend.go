package broker

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/health"
	"github.com/mortarmq/mortarmq/cmd/mortard/internal/metrics"
	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/loopwatch"
	"github.com/mortarmq/mortarmq/internal/wallclock"
	"github.com/mortarmq/mortarmq/net/admin"
	"github.com/mortarmq/mortarmq/net/kafka"
	"github.com/mortarmq/mortarmq/net/native"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// backend stores and delivers the messages: a standalone engine, or a node of a cluster.
type backend interface {
	native.Handler
	kafka.Broker
	Handshake() protocol.ConnectResult
	Loops() []loopwatch.Loop

	WallClock() *wallclock.Clock
	ClockStatus() engine.ClockStatus
	AcceptClock(dryRun bool) (step time.Duration, err error)

	// currentEngine returns nil while a node recovers or waits for its cluster.
	currentEngine() *engine.Engine
	// shardCount returns 0 while a new node waits to learn it from its cluster.
	shardCount() int
	// roleReport returns the health of the backend with e, a result of currentEngine. It is unhealthy if e is nil.
	roleReport(e *engine.Engine) health.Report
	// addStats adds what depends on the kind of backend to snap. st is nil if the engine's statistics are missing.
	addStats(snap *admin.Snapshot, st *engine.Stats)

	Stopping()
	SaveLeases(ctx context.Context) error
	Close(ctx context.Context) error
}

// openBackend opens the engine, or joins the cluster.
func (b *broker) openBackend(ctx context.Context) error {
	if b.config.Clustered() {
		n, err := openNode(ctx, b.config, b.source, b.access, b.log)
		if err != nil {
			return err
		}
		b.backend, b.node = n, n
		return nil
	}
	o := b.source.memory.engineOptions(b.config)
	o.FixedCountUser, o.Latency = b.source.fixedCountUser, b.source.diagnostics.latency
	o.OnTopicGrown = b.source.announceGrowth
	if o.Shards == 0 && b.lock.IsEmpty() {
		o.Shards = b.config.NewShards()
	}
	e, err := engine.Open(o)
	if errors.Is(err, wal.ErrCorrupt) {
		return fmt.Errorf("opening %s: %w\nKeep the files, and see docs/reference/recovery.md#the-broker-refuses-to-start",
			b.config.DataDir, err)
	}
	if err != nil {
		return fmt.Errorf("opening %s: %w", b.config.DataDir, err)
	}
	b.backend = standalone{e}
	return nil
}

// standalone is the backend of a broker without peers.
type standalone struct{ *engine.Engine }

// NewIngress implements native.Handler.
func (s standalone) NewIngress() native.Ingress { return s.Engine.NewIngress() }

func (s standalone) currentEngine() *engine.Engine { return s.Engine }
func (s standalone) shardCount() int               { return s.Shards() }

func (standalone) roleReport(e *engine.Engine) health.Report { return health.Standalone(e.Health()) }

func (standalone) addStats(snap *admin.Snapshot, st *engine.Stats) {
	if st == nil {
		return
	}
	snap.Storage = append(snap.Storage, metrics.DiskFull(st.Full))
	snap.Levels = []feature.NodeStatus{
		{NodeID: snap.NodeID, Persisted: snap.Coord.FeatureLevel, Supported: uint16(feature.Newest), Reachable: true},
	}
}

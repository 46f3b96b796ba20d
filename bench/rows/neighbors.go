package rows

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/systems"
)

const (
	NeighborsRow = "neighbors-4"
	// NeighborTurn has 10 samples of QuietJob beyond p99.
	NeighborTurn = 2 * time.Second
	// bulkStartLimit is how long a bulk client may take to complete its first message.
	bulkStartLimit = time.Minute

	// Keys of Sample.Values: the rates at which the bulk topic is written and read.
	BulkWriteKey = "bulk_mb_per_s"
	BulkReadKey  = "bulk_read_mb_per_s"
)

// QuietJob is the light load whose latency is measured beside other work.
var QuietJob = load.Job{Kind: load.Deliver, Rate: 500}

// quietFigures returns the p50 and p99 of QuietJob's deliveries, followed by the figures of the other work.
func quietFigures(others ...Figure) []Figure {
	return append(percentileFigures()[:2], others...)
}

// Neighbors are the clients that saturate the broker through another topic, the bulk topic.
type Neighbors struct {
	Producers int
	Consumer  bool
}

var neighborLoads = []Neighbors{{Producers: 4}, {Producers: 12}, {Producers: 4, Consumer: true}}

// neighborRows returns the rows of a quiet topic beside other work on one node.
func neighborRows() (rows []*Row) {
	for _, n := range neighborLoads {
		r := n.row()
		r.Systems = append(r.Systems, systems.Kafka)
		rows = append(rows, r)
	}
	return append(rows, &Row{Name: "beside-deletion", Title: "Beside a deletion", Job: QuietJob, Trial: besideDeletion,
		Systems: []string{systems.Mortard}, TurnLength: deletionTurn, Extra: true,
		Figures: quietFigures(Figure{"removal, s", results.Value(RemovalKey), Lower})})
}

func clusterNeighborRows() (rows []*Row) {
	for _, n := range neighborLoads {
		rows = append(rows, n.clusterRow())
	}
	return rows
}

func farNeighborRow() *Row {
	r := Neighbors{Producers: 4}.clusterRow()
	r.Name += "-far"
	r.Title += " 2 ms apart"
	r.PeerRoundTrip = farRoundTrip
	return r
}

func (n Neighbors) row() *Row {
	r := &Row{Name: fmt.Sprint("neighbors-", n.Producers), Title: fmt.Sprintf("Beside %d producers", n.Producers),
		Job: QuietJob, Trial: n.Trial, Systems: []string{systems.Mortard, systems.Franz}, TurnLength: NeighborTurn,
		Figures: quietFigures(Figure{"bulk MB/s", results.Value(BulkWriteKey), Higher}), Extra: true}
	if n.Consumer {
		r.Name += "-consumer"
		r.Title += " and a consumer"
		r.Figures = append(r.Figures, Figure{"bulk read MB/s", results.Value(BulkReadKey), Higher})
	}
	return r
}

func (n Neighbors) clusterRow() *Row {
	r := n.row()
	r.Name = "cluster-" + r.Name
	r.Title += ", 3 nodes"
	r.Nodes = 3
	return r
}

// specs returns the producers and then the consumer. They use the same library as the entrant.
func (n Neighbors) specs(e *Entrant, topic load.Topic) []bulkSpec {
	spec := bulkSpecOf(e, topic)
	specs := slices.Repeat([]bulkSpec{spec}, n.Producers)
	if n.Consumer {
		spec.Group = e.NewName()
		specs = append(specs, spec)
	}
	return specs
}

// Trial runs the row's job beside the neighbors.
func (n Neighbors) Trial(ctx context.Context, e *Entrant, s *results.Sample) error {
	return e.WithJob(ctx, func(quiet load.Job) error {
		return e.WithJob(ctx, func(bulk load.Job) error { return e.measureBeside(ctx, s, quiet, n.specs(e, bulk.Topic)) })
	})
}

// measureBeside measures a job whose timed part runs beside bulk clients.
func (e *Entrant) measureBeside(ctx context.Context, s *results.Sample, quiet load.Job, specs []bulkSpec) error {
	quiet.Meter = func(timed func() error) error {
		clients, err := openBulk(ctx, specs)
		if err != nil {
			return err
		}
		defer clients.stop()
		if err := saturate(clients, quiet.LeadIn); err != nil {
			return err
		}
		return meterBulk(clients, s, timed)
	}
	err := e.MeasureTimedPart(ctx, s, quiet)
	s.CPUSecondsPerMillion = 0 // most of it belongs to the bulk topic
	return err
}

// saturate starts the clients, and returns when each has been completing messages for LeadIn.
func saturate(clients bulkClients, leadIn time.Duration) error {
	if err := clients.begin(); err != nil {
		return err
	}
	for began := time.Now(); time.Since(began) < bulkStartLimit; time.Sleep(10 * time.Millisecond) {
		counts, err := clients.completed()
		if err != nil {
			return err
		}
		if !slices.Contains(counts, 0) {
			time.Sleep(leadIn)
			return nil
		}
	}
	return fmt.Errorf("a bulk client completed no message in %v", bulkStartLimit)
}

// meterBulk records the clients' rates while fn runs.
func meterBulk(clients bulkClients, s *results.Sample, fn func() error) error {
	before, err := clients.completed()
	if err != nil {
		return err
	}
	began := time.Now()
	runErr := fn()
	after, err := clients.completed()
	if err := errors.Join(runErr, err); err != nil {
		return err
	}
	seconds := time.Since(began).Seconds()
	for i, p := range clients {
		key := BulkWriteKey
		if p.consumes {
			key = BulkReadKey
		}
		s.Values[key] += float64(after[i]-before[i]) * KiB / 1e6 / seconds
	}
	return nil
}

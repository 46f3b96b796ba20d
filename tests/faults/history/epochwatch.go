package history

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/tests/faults/history/check"
	"github.com/mortarmq/mortarmq/tests/harness/epochs"
)

const (
	// epochPause separates two rounds over all nodes.
	epochPause = 400 * time.Millisecond

	epochsStated event = "leader epochs stated"
	markersRead  event = "epochs of control batches"
)

// epochWatch records the leader epochs that the nodes state to Kafka clients. It sends one request at a time, so its
// statements have the order that check.CheckEpochs needs.
type epochWatch struct {
	run     *run
	cancel  context.CancelFunc
	polling sync.WaitGroup
	probes  []nodeProbe
}

type nodeProbe struct {
	*epochs.Probe
	group *replicaGroup
}

// watchesEpochs reports whether Kafka clients see the topic, and all brokers are meant to keep the rule.
func (p *Plan) watchesEpochs() bool {
	return p.mixedWith == "" && (!p.spread() || p.kafkaHome != nil)
}

// watchEpochs starts to poll. The caller must close the result, also after an error.
func watchEpochs(ctx context.Context, r *run) (*epochWatch, error) {
	w := &epochWatch{run: r}
	ctx, w.cancel = context.WithCancel(ctx)
	if !r.plan.watchesEpochs() {
		return w, nil
	}
	var groups []string
	for _, g := range filter(r.plan.groups, func(g *groupPlan) bool { return g.kind == offsetGroup }) {
		groups = append(groups, g.name)
	}
	err := w.addProbes(topic, groups, r.site.groups)
	if err == nil && r.plan.imports {
		err = w.addProbes(importedTopic, nil, r.site.groups[:1])
	}
	depth := epochs.LastStableRecord
	if r.plan.backlog { // these reads must not count as the groups' use of sendfile
		depth = epochs.NoRecords
	}
	w.polling.Go(func() {
		for ctxtime.Sleep(ctx, epochPause) == nil {
			_ = w.surveyAll(ctx, depth, requestTimeout) // nodes fail on purpose
		}
	})
	return w, err
}

func (w *epochWatch) addProbes(topic string, groups []string, on []*replicaGroup) error {
	for _, g := range on {
		for _, n := range g.Nodes {
			p := &epochs.Probe{Topic: topic, Node: n.ID, Groups: groups}
			if err := p.Dial(n.KafkaAddr, w.run.site.security.kafkaOptions(auditorUser)...); err != nil {
				return err
			}
			w.probes = append(w.probes, nodeProbe{p, g})
		}
	}
	return nil
}

// surveyAll asks every node, each for at most limit.
func (w *epochWatch) surveyAll(ctx context.Context, depth epochs.Depth, limit time.Duration) (err error) {
	for _, p := range w.probes {
		err = errors.Join(err, bounded(ctx, limit, func(ctx context.Context) error { return w.survey(ctx, p, depth) }))
	}
	return err
}

func (w *epochWatch) survey(ctx context.Context, p nodeProbe, depth epochs.Depth) error {
	restores := p.group.restores.Load()
	statements, err := p.Survey(ctx, depth)
	if p.group.restores.Load() != restores {
		return errors.New("the node was restored meanwhile")
	}
	markers := 0
	for i := range statements {
		statements[i].Restores = int(restores)
		markers += when(statements[i].Source == epochs.Marker, 1)
	}
	w.run.rec.update(func(h *check.History) { h.Epochs = append(h.Epochs, statements...) })
	w.run.count(epochsStated, len(statements))
	w.run.count(markersRead, markers)
	return err
}

// complete ends the polling and reads all batches, against which the earlier statements are judged.
func (w *epochWatch) complete(ctx context.Context) error {
	w.cancel()
	w.polling.Wait()
	return retry(ctx, "reading the leader epochs", func() error {
		return w.surveyAll(ctx, epochs.AllRecords, w.run.patience)
	})
}

func (w *epochWatch) close() {
	w.cancel()
	w.polling.Wait()
	for _, p := range w.probes {
		p.Close()
	}
}

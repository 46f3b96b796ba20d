package history

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/tests/faults/history/check"
)

// A drill loses a whole site. A backup follows the cluster through a failover and its own kill, and a standby for each
// node follows the backup. The standbys then take over at the same addresses, and the clients go on.

const (
	drillDice = 117
	// steadyPause separates the bursts before the loss. steadyBursts is enough for several bases.
	steadyPause  = 300 * time.Millisecond
	steadyBursts = 300
	// longestDrillDelay outlasts a takeover, and the backup's lag on a busy machine.
	longestDrillDelay = 12000
	// killTime is allowed between the choice of the moment and the brokers' end.
	killTime = 2 * time.Second
	// replayedIncrements is how many increments must follow the last base at the loss.
	replayedIncrements = 3
	// maxLostTime is generous, for a busy machine.
	maxLostTime = 20 * time.Second

	bucketTakeovers    event = "takeovers from a bucket"
	replayedMessages   event = "messages replayed"
	replayedCommits    event = "Kafka transactions replayed"
	replayedAcks       event = "acknowledgements replayed"
	replayedOffsets    event = "Kafka offsets replayed"
	replayedCancels    event = "cancellations replayed"
	delayedThroughLoss event = "messages delayed through the loss"
)

// lossEvents returns the events that the loss of the site must bring about.
func (p *Plan) lossEvents() []event {
	events := []event{replayedMessages, replayedCommits, replayedAcks, replayedOffsets, replayedCancels}
	if !p.compacted {
		events = append(events, delayedThroughLoss)
	}
	return events
}

var (
	writerKill  = &fault{name: "kill the backup's writer", harmless: true, inject: killWriter}
	standbyKill = &fault{name: "kill a standby", harmless: true, inject: killStandby}
	// siteLoss records its own disturbance, because it first waits for its moment.
	siteLoss = &fault{name: "lose the site", harmless: true, inject: loseSite}
)

// NewDrill returns the drill of a seed. It needs only Go, and uses SeaweedFS if that is installed. A compacted topic has
// no delays, so only one seed in three compacts.
func NewDrill(seed uint64) *Plan {
	d := dice{rand.New(rand.NewPCG(seed, drillDice))}
	p := &Plan{
		Seed: seed, Basic: true, drill: true, production: true, queuesJobs: true, compacted: seed%3 == 0,
		topology: topology{1, 3}, shards: d.between(2, 3), partitions: d.between(3, 4),
	}
	faults := []*fault{leaderKill, writerKill, standbyKill}
	d.Shuffle(len(faults), func(i, j int) { faults[i], faults[j] = faults[j], faults[i] })
	for _, f := range append(faults, siteLoss) {
		p.steps = append(p.steps, &step{fault: f, hold: d.millis(300, 1200), pick: d.IntN(6)})
	}
	for _, driver := range []*driver{goClient, goTransactor, httpClient, franzGo, kafkaTransactor} {
		p.addDrillProducer(d, driver)
	}
	for _, driver := range []*driver{goClient, httpClient, franzGo} {
		p.addDrillGroup(d, driver)
	}
	return p
}

func (p *Plan) addDrillProducer(d dice, driver *driver) {
	p.addProducer(d, driver)
	producer := p.producers[len(p.producers)-1]
	if driver == kafkaTransactor {
		producer.options[transactionVersion] = oneOf(d, "1", "2")
	}
	bursts := func(count int) (all []burst) {
		for range count {
			b := p.newBurst(d, producer, d.between(1, 3), false)
			if driver == kafkaTransactor {
				b = b.asTransaction(d)
			}
			delay := when(!p.compacted && d.chance(20), d.millis(100, longestDrillDelay))
			for i := range b {
				b[i].Delay = delay
			}
			all = append(all, b)
		}
		return all
	}
	for range 2*len(p.steps) + 1 {
		producer.waves = append(producer.waves, bursts(burstsPerWave))
	}
	producer.steady = bursts(steadyBursts)
}

// addDrillGroup adds a group whose workers report each confirmed acknowledgement, since only those must survive.
func (p *Plan) addDrillGroup(d dice, driver *driver) {
	g := p.addGroup(d, driver)
	g.workers = g.workers[:1]
	switch options := g.workers[0].options; driver {
	case goClient:
		options["ack"], options["batches"], options["concurrency"] = "sync", "false", "4"
	case httpClient:
		g.kind, g.workers = sharedGroup, slices.Repeat(g.workers, 3) // each takes one job at a time
	case franzGo:
		options["isolation"] = "read_committed"
		if d.chance(50) {
			options["commit"], options[transactionVersion] = "transaction", oneOf(d, "1", "2")
		}
		return
	}
	for _, producer := range p.producers {
		for n := range producer.count {
			if d.chance(5) {
				g.special[messageID(producer.name, n+1)] = oneOf(d, failsOnce, failsOnce, poisoned, rejected)
			}
		}
	}
}

func killWriter(_ context.Context, r *run, _ *step, hold func()) error {
	r.standby.writer.Kill()
	hold()
	return r.standby.startWriter()
}

func killStandby(_ context.Context, r *run, s *step, hold func()) error {
	host := r.standby.hosts[s.pick%len(r.standby.hosts)]
	host.process.Kill()
	hold()
	return r.standby.follow(host)
}

// loseSite kills the brokers and the writer under load, when the backup ends with a base and several increments.
func loseSite(ctx context.Context, r *run, s *step, hold func()) error {
	stopLoad := r.startSteadyLoad(ctx)
	defer stopLoad()
	if err := r.awaitMomentOfLoss(ctx, s); err != nil {
		return err
	}
	g, from := r.site.groups[0], r.rec.now()
	g.Kill()
	stopped := r.rec.now()
	r.standby.writer.Kill()
	stopLoad()
	// The manual has Kafka's clients restarted, since offsets are reused.
	resume := r.suspendClients(kafkaPort)
	hold()
	backupTime, err := r.standby.takeOver(ctx)
	if err != nil {
		return err
	}
	loss := check.Rollback{From: r.rec.at(backupTime), Stopped: stopped, To: r.rec.now(), Takeover: true}
	r.rec.log.Printf("the site was lost at %v, and the standby has it as of %v", stopped, loss.From)
	r.rec.update(func(h *check.History) { h.Rollbacks = append(h.Rollbacks, loss) })
	resume()
	r.rec.disturbed(check.Disturbance{What: s.fault.name, From: from, Attempts: 1})
	return r.verifyReplay(ctx, loss)
}

// startSteadyLoad has every producer send its steady bursts. stop may be called again.
func (r *run) startSteadyLoad(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var sending sync.WaitGroup
	for i, p := range r.producers {
		sending.Go(func() {
			pause := steadyPause * time.Duration(i) / time.Duration(len(r.producers)) // they take turns
			for left := p.steady; len(left) > 0 && ctxtime.Sleep(ctx, pause) == nil; pause = steadyPause {
				if !p.busy() { // so a slow machine gets less
					p.send(left[0])
					left = left[1:]
				}
			}
		})
	}
	return func() {
		cancel()
		sending.Wait()
	}
}

// awaitMomentOfLoss waits until a loss would test what a drill is for. It leaves the writer frozen, so that no further
// base can follow. The brokers go on for a little longer.
func (r *run) awaitMomentOfLoss(ctx context.Context, s *step) error {
	for began := time.Now(); ; {
		if err := errors.Join(r.standby.crashed(), r.site.Crashed()); err != nil {
			return err
		}
		err := r.readyForLoss(ctx, began)
		if err == nil {
			r.standby.writer.Signal(syscall.SIGSTOP)
			_ = ctxtime.Sleep(ctx, time.Duration(1+s.pick)*settlePause)
			if err = r.readyForLoss(ctx, began); err == nil {
				return nil
			}
			r.standby.writer.Signal(syscall.SIGCONT)
		}
		r.rec.log.Printf("at %v: %v", r.rec.now(), err)
		if ctxtime.Sleep(ctx, steadyPause) != nil || time.Since(began) > steadyBursts*steadyPause {
			return fmt.Errorf("waiting for the moment of the loss: %w", err)
		}
	}
}

// readyForLoss returns an error unless the newest base was taken under the steady load, its increments have every kind
// of request, and the backup has a message that is not yet due.
func (r *run) readyForLoss(ctx context.Context, loadBegan time.Time) error {
	state, err := r.standby.inspect(ctx)
	switch {
	case err != nil:
		return err
	case state.base.Before(loadBegan):
		return errors.New("no base was taken under load")
	case !state.expired:
		return errors.New("no base has expired")
	case state.increments < replayedIncrements:
		return fmt.Errorf("the base has %d increments", state.increments)
	case r.plan.compacted && r.site.sum(compactedMetric) == 0:
		return errors.New("no message was compacted")
	}
	expected, base, newest := tally{}, r.rec.at(state.base), r.rec.at(state.newest)
	r.rec.update(func(h *check.History) {
		expected.countReplayed(h, base, newest)
		expected.countStillDelayed(h, newest, r.rec.now()+killTime)
	})
	for _, e := range r.plan.lossEvents() {
		if expected[e] == 0 {
			return fmt.Errorf("there would be no %s", e)
		}
	}
	return nil
}

// verifyReplay requires the takeover to have needed the increments, and to have lost only seconds.
func (r *run) verifyReplay(ctx context.Context, loss check.Rollback) error {
	state, err := r.standby.inspect(ctx)
	base := r.rec.at(state.base)
	switch {
	case err != nil:
		return err
	case state.increments < replayedIncrements || loss.From <= base:
		return fmt.Errorf("the standby is as of %v, with %d increments after the base of %v", loss.From, state.increments, base)
	case loss.From != r.rec.at(state.newest):
		return fmt.Errorf("the standby is as of %v, but the last increment is as of %v", loss.From, r.rec.at(state.newest))
	case loss.From > loss.Stopped || loss.From < loss.Stopped-maxLostTime:
		return fmt.Errorf("the standby is as of %v, but the site was lost at %v", loss.From, loss.Stopped)
	}
	r.count(bucketTakeovers, when(r.standby.inBucket, 1))
	r.rec.update(func(h *check.History) {
		r.rec.events.countReplayed(h, base, loss.From)
		r.rec.events.countStillDelayed(h, loss.From, loss.Stopped)
	})
	return nil
}

// countStillDelayed counts the messages that were confirmed by the time of an increment, and are due after the loss.
func (t tally) countStillDelayed(h *check.History, increment, loss check.Time) {
	for _, m := range h.Messages {
		kept := m.Outcome == check.Confirmed && m.Decision != check.Abort && m.Answered <= increment
		t.count(delayedThroughLoss, kept && m.Sent+m.Delay > loss)
	}
}

// countReplayed counts the requests that began after a base, and were confirmed by the time of an increment.
func (t tally) countReplayed(h *check.History, base, increment check.Time) {
	replayed := func(sent, told check.Time) bool { return sent > base && told != 0 && told <= increment }
	for _, m := range h.Messages {
		if m.Outcome == check.Confirmed && (m.Decision == check.NoTransaction || m.Decision == check.Commit) {
			t.count(replayedMessages, replayed(m.Sent, m.Answered))
			t.count(replayedCommits, replayed(m.Sent, m.Answered) && m.Transaction == m.ID())
		}
	}
	for _, j := range h.Jobs { // those of Kafka's groups have no attempt
		t.count(replayedAcks, replayed(j.Ended, j.Acknowledged) && j.Attempt > 0)
		t.count(replayedOffsets, replayed(j.Ended, j.Acknowledged) && j.Attempt == 0)
	}
	for _, c := range h.Queue.Cancels {
		t.count(replayedCancels, replayed(c.Asked, c.Told) && !c.Refused)
	}
}

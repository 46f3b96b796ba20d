package history

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/client"
	clientadmin "github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/tests/faults/history/check"
)

const (
	queueTopic = "queue"
	queueDice  = 41
	// limitedGroup works through all faults. lateGroup is created after the last cancellation.
	limitedGroup, lateGroup        = "limited", "late"
	queueInFlight, queuePerSecond  = 3, 40
	schedulerUser, queueWorkerUser = "scheduler", "queue-worker"
	// Jobs with the value slowJob are held back by queueInFlight, and the others by queuePerSecond.
	slowJob     = "slow"
	slowJobTime = 100 * time.Millisecond

	repeatedIDs    event = "repeats of an id dropped"
	cancelledJobs  event = "jobs cancelled"
	refusedCancels event = "cancellations refused"
	limitedJobs    event = "jobs of a limited queue"
)

// addJobQueue has its own dice, so it changes no other draw. It leaves out the plans that may lose confirmed messages
// in a restore, or that count the brokers' bytes.
func (p *Plan) addJobQueue() {
	possible := !p.spread() && !p.backlog && !p.suffers("restore an older backup")
	p.queuesJobs = possible && dice{rand.New(rand.NewPCG(p.Seed, queueDice))}.chance(50)
}

// jobQueue runs a second topic's jobs in a work queue with limits, while a scheduler publishes and cancels them. It is
// nil for a plan without one.
type jobQueue struct {
	run       *run
	scheduler *scheduler
	ctx       context.Context // of the clients
	cancel    context.CancelFunc
	clients   sync.WaitGroup
}

func newJobQueue(ctx context.Context, r *run) *jobQueue {
	if !r.plan.queuesJobs {
		return nil
	}
	q := &jobQueue{run: r, scheduler: newScheduler(r)}
	q.ctx, q.cancel = context.WithCancel(ctx)
	return q
}

// start creates the topic and the limited group, and starts the clients.
func (q *jobQueue) start(ctx context.Context) error {
	if q == nil {
		return nil
	}
	for _, command := range []string{
		"topics create " + queueTopic + " --partitions 3",
		fmt.Sprintf("groups create %s --topic %s --shared --retry 20ms --max-attempts 1000 "+
			"--max-in-flight %d --max-rate %d/s", limitedGroup, queueTopic, queueInFlight, queuePerSecond),
	} {
		create := func() error { return q.run.site.viaFollower(ctx, operatorUser, strings.Fields(command)...) }
		if err := retry(ctx, command, create); err != nil {
			return err
		}
	}
	for range 2 {
		q.clients.Go(func() { q.work(limitedGroup) })
	}
	q.clients.Go(func() { q.scheduler.schedule(q.ctx) })
	return nil
}

func (q *jobQueue) stop() {
	if q != nil {
		q.cancel()
		q.clients.Wait()
	}
}

// work is a worker that could exceed the limits on its own. It runs until stop.
func (q *jobQueue) work(group string) {
	c := &followerClient{run: q.run, user: queueWorkerUser}
	defer c.close()
	c.insist(q.ctx, func(c *client.Client) error {
		k, err := c.NewConsumer(q.ctx, queueTopic, group, client.ConsumerOptions{Concurrency: queueInFlight + 1})
		if err != nil {
			return err
		}
		return k.Run(q.ctx, func(ctx context.Context, m *client.Message) error {
			q.handle(ctx, group, m)
			return nil
		})
	})
}

func (q *jobQueue) handle(ctx context.Context, group string, m *client.Message) {
	rec := q.run.rec
	r := check.QueueRun{QueuedJob: queuedJob(m.Properties().ID, m.Partition, m.Sequence), Group: group, From: rec.now()}
	if group == limitedGroup {
		q.run.count(limitedJobs, 1)
		_ = ctxtime.Sleep(ctx, when(string(m.Value) == slowJob, slowJobTime))
	}
	r.To = rec.now()
	rec.update(func(h *check.History) { h.Queue.Runs = append(h.Queue.Runs, r) })
}

func queuedJob(id string, partition uint16, sequence uint64) check.QueuedJob {
	return check.QueuedJob{ID: id, At: check.Position{Partition: int(partition), Sequence: sequence}}
}

// complete lets the scheduler and both groups finish, and reads the topic.
func (q *jobQueue) complete(ctx context.Context) error {
	if q == nil {
		return nil
	}
	defer q.stop()
	if err := q.scheduler.finish(ctx); err != nil {
		return err
	}
	q.clients.Go(func() { q.work(lateGroup) })
	return retry(ctx, "draining the job queue", func() error { return q.readDrained(ctx) })
}

// readDrained records the log, unless a group has work left.
func (q *jobQueue) readDrained(ctx context.Context) error {
	c, err := q.run.auditor.dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	if _, err := c.Features(ctx); err != nil { // finds the leader, whose counts are current
		return err
	}
	groups, err := clientadmin.New(c).Groups(ctx, queueTopic)
	if err != nil {
		return err
	}
	if len(groups) < 2 || groups[0].Lag+groups[1].Lag > 0 {
		return fmt.Errorf("its groups are %+v", groups)
	}
	var log []check.QueuedJob
	_, err = readAll(ctx, c, queueTopic, withoutCopies, func(m client.StoredMessage) error {
		log = append(log, queuedJob(m.Properties.ID, m.Partition, m.Sequence))
		return nil
	})
	q.run.rec.update(func(h *check.History) {
		h.Queue.Groups, h.Queue.Log = []string{limitedGroup, lateGroup}, log
		h.Queue.MaxInFlight, h.Queue.PerSecond = queueInFlight, queuePerSecond
	})
	return err
}

// followerClient is a client that knows only a node that followed when it connected.
type followerClient struct {
	run    *run
	user   string
	client *client.Client
}

// insist calls f until it succeeds or ctx ends, with a new client after each failure.
func (c *followerClient) insist(ctx context.Context, f func(*client.Client) error) {
	for site := c.run.site; ctx.Err() == nil; {
		var err error
		if c.client == nil {
			c.client, err = client.Dial(ctx, site.groups[0].follower(clientPort), append(
				site.security.clientOptions(c.user), client.WithLogger(nil), client.WithBackoff(pollPause, time.Second))...)
		}
		if err == nil {
			err = f(c.client)
		}
		if err == nil {
			return
		}
		c.run.rec.log.Printf("%s reconnects: %v", c.user, err)
		c.close()
		_ = ctxtime.Sleep(ctx, settlePause)
	}
}

func (c *followerClient) close() {
	if c.client != nil {
		_ = c.client.Close() // it never fails
		c.client = nil
	}
}

package upgrade

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// A jobQueue is a topic and a work queue of the same name, whose leases outlast a test.
type jobQueue struct {
	*deployment
	name string
	c    *client.Client
}

// newJobQueue creates a queue with one dead letter, and then gives it the settings, which are fields of a JSON object.
func newJobQueue(d *deployment, name, settings string) jobQueue {
	q := jobQueue{d, name, d.dial()}
	d.wantAPI("PUT /topics/" + name + ` {"partitions":2}`)
	d.wantAPI("PUT " + q.route() + ` {"settings":{"shared":true,"lease_ms":3600000}}`)
	q.publish("dead")
	_, receipt := q.takeOverHTTP()
	q.settle("nack?then=dead-letter", receipt)
	d.wantAPI("PATCH " + q.route() + ` {"settings":{` + settings + "}}")
	return q
}

func (q jobQueue) route() string { return "/topics/" + q.name + "/groups/" + q.name }

// publish adds jobs to partition 0. The id of each is its value.
func (q jobQueue) publish(values ...string) {
	for _, v := range values {
		q.wantAPI(fmt.Sprintf(`POST /topics/%s/messages {"partition":0,"messages":[{"id":%q,"value":%[2]q}]}`, q.name, v))
	}
}

func (q jobQueue) join() *client.Consumer {
	k, err := q.dial().NewConsumer(bounded(q.t), q.name, q.name, client.ConsumerOptions{SharedCreditCount: 8})
	check(q.t, err)
	k.Messages() // a worker asks for jobs only once something receives them
	return k
}

// A plannedChange is something that an operator does to all the queues of a deployment.
type plannedChange struct {
	name     string
	topology topology
	apply    func(d *deployment, queues []jobQueue)
	// endsLeases is set if the change takes running jobs from their workers by design.
	endsLeases bool
}

// forEachQueue returns a change that runs a command, in which NAME stands for the queue.
func forEachQueue(command string) func(*deployment, []jobQueue) {
	return func(d *deployment, queues []jobQueue) {
		for _, q := range queues {
			d.cli(current, strings.ReplaceAll(command, "NAME", q.name)).output(d.t)
		}
	}
}

var plannedChanges = []plannedChange{
	{"restart", twoShards, func(d *deployment, _ []jobQueue) { d.restart(0, current) }, false},
	{"transfer", threeNodes, func(d *deployment, _ []jobQueue) {
		d.cli(current, fmt.Sprint("leader transfer ", (d.leader()+1)%len(d.Nodes))).output(d.t)
	}, false},
	{"added partitions", twoShards, func(d *deployment, queues []jobQueue) {
		// The ids of messages with keys prevent it.
		_, err := queues[0].c.GrowTopic(bounded(d.t), queues[0].name, 3, client.GrowOptions{})
		if !errors.Is(err, client.ErrKeysInUse) {
			d.t.Errorf("adding partitions to %s: %v", queues[0].name, err)
		}
		queues = queues[1:]
		forEachQueue("topics update NAME --partitions 3 --yes")(d, queues)
		forEachQueue("topics update NAME --partitions 7 --yes")(d, queues)
	}, false},
	{"purge", twoShards, forEachQueue("topics purge NAME --yes"), false},
	{"redrive", twoShards, forEachQueue("dlq redrive NAME"), false},
	{"reset", twoShards, forEachQueue("groups reset NAME --topic NAME --to earliest --force"), true},
	{"restore", twoShards, func(d *deployment, _ []jobQueue) {
		backup := filepath.Join(d.t.TempDir(), "backup")
		d.cli(current, "backup "+backup).output(d.t)
		d.restore(current, backup)
		d.startAll(current)
	}, true},
}

// A jobPromise sets a queue up, and returns what checks that the promise still holds after a change.
type jobPromise struct {
	name, settings string
	prepare        func(q jobQueue) (verify func(plannedChange))
}

var jobPromises = []jobPromise{
	{"ids", "", holdIDs},
	{"cancellations", "", cancelJobs},
	{"rate", `"max_rate_per_minute":1`, limitTheRate},
	{"go", `"max_in_flight":1`, fillTheOnlySlot(goWorker)},
	{"http", `"max_in_flight":1`, fillTheOnlySlot(httpWorker)},
	{"rocketmq", `"max_in_flight":1`, fillTheOnlySlot(rocketMQWorker)},
	{"released-go", `"max_in_flight":1`, fillTheOnlySlot(releasedWorker(newest))},
}

func TestJobs_KeepTheirPromisesThroughPlannedChanges(t *testing.T) {
	needSource(t, newest)
	current.needPrograms(t)
	for _, change := range plannedChanges {
		t.Run(change.name, func(t *testing.T) {
			t.Parallel()
			d := current.deploy(t, change.topology, current)
			d.AwaitFeatures()
			var queues []jobQueue
			var verifiers []func(plannedChange)
			for _, promise := range jobPromises {
				q := newJobQueue(d, promise.name, promise.settings)
				queues, verifiers = append(queues, q), append(verifiers, promise.prepare(q))
			}
			change.apply(d, queues)
			for i, verify := range verifiers {
				t.Log("checking", queues[i].name)
				verify(change)
			}
		})
	}
}

// holdIDs schedules reminders with and without keys. Afterwards each must be found and rescheduled, and be the only
// job with its id.
func holdIDs(q jobQueue) func(plannedChange) {
	reminders := make([]client.Record, 30)
	for i := range reminders {
		reminders[i] = client.Record{Value: []byte("old"), Delay: time.Hour}
		reminders[i].Properties.ID = fmt.Sprint("reminder-", i)
		if i%2 == 0 {
			reminders[i].Key = fmt.Append(nil, "customer-", i)
		}
	}
	publish := func(c *client.Client, r client.Record) (duplicate bool) {
		result, err := c.PublishOnce(bounded(q.t), q.name, r, client.OnceOptions{Window: time.Hour})
		check(q.t, err)
		return result.Duplicate
	}
	for _, r := range reminders {
		publish(q.c, r)
	}
	return func(plannedChange) {
		c := q.dial()
		for _, r := range reminders {
			if !publish(c, r) {
				q.t.Errorf("a repeat of %s was stored", r.Properties.ID)
			}
			_, err := c.Cancel(bounded(q.t), q.name, client.CancelTarget{ID: r.Properties.ID, Key: r.Key})
			check(q.t, err)
			r.Value = []byte("new")
			if publish(c, r) {
				q.t.Errorf("the replacement of %s was dropped", r.Properties.ID)
			}
		}
		page, err := admin.New(c).Delayed(bounded(q.t), q.name, q.name, admin.DelayedOptions{})
		check(q.t, err)
		isOld := func(m admin.DelayedMessage) bool { return string(m.Value) != "new" }
		if len(page.Delayed) != len(reminders) || slices.ContainsFunc(page.Delayed, isOld) {
			q.t.Errorf("the jobs that wait are %+v, want only the %d replacements", page.Delayed, len(reminders))
		}
	}
}

func cancelJobs(q jobQueue) func(plannedChange) {
	q.publish("cancelled", "kept")
	q.cancelFirst("cancelled", nil)
	return func(change plannedChange) {
		q.publish("last")
		var got []string
		for k := q.join(); !slices.Contains(got, "last"); {
			m := site.Receive(q.t, k)
			got = append(got, string(m.Value))
			check(q.t, m.AckSync(bounded(q.t)))
		}
		if slices.Contains(got, "cancelled") || slices.Contains(got, "kept") == (change.name == "purge") {
			q.t.Errorf("the jobs %q were delivered", got)
		}
	}
}

// cancelFirst cancels the first job after the queue's dead letter.
func (q jobQueue) cancelFirst(id string, want error) {
	q.t.Helper()
	if _, err := q.c.Cancel(bounded(q.t), q.name, client.CancelTarget{ID: id, Sequence: 2}); !errors.Is(err, want) {
		q.t.Errorf("cancelling %q in %s: got %v, want %v", id, q.name, err, want)
	}
}

func limitTheRate(q jobQueue) func(plannedChange) {
	return func(plannedChange) {
		q.publish(slices.Repeat([]string{"job"}, limitedJobs)...)
		q.join()
		q.awaitLimit(q.name, q.name, "max_rate_per_minute", 1)
	}
}

// fillTheOnlySlot has a worker run a job in a queue that allows one. Afterwards a rival must get nothing until that job
// is finished. If the worker has lost the job, the rival must get one job, without waiting for the lease to expire.
func fillTheOnlySlot(take jobWorker) func(jobQueue) func(plannedChange) {
	return func(q jobQueue) func(plannedChange) {
		q.publish(runningJob)
		finish := take(q)
		return func(change plannedChange) {
			q.publish("second", "third")
			rival := q.join()
			q.awaitLimit(q.name, q.name, "max_in_flight", 1)
			keepsJob := !change.endsLeases
			if keepsJob {
				refusal := client.ErrMessageInFlight
				if change.name == "purge" {
					refusal = client.ErrUnknownMessage
				}
				q.cancelFirst(runningJob, refusal)
				finish()
			}
			if m := site.Receive(q.t, rival); keepsJob && string(m.Value) == runningJob {
				q.t.Errorf("in %s, a second worker got the job that was running", q.name)
			}
			q.awaitLimit(q.name, q.name, "max_in_flight", 1)
		}
	}
}

package failover

import (
	"errors"
	"fmt"
	"os/exec"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/clientapp"
)

const (
	commandLine clientapp.Language = "CLI"
	// idleConsumer is a Consumer of a topic that is idle between its start and the end of the fault.
	idleConsumer clientapp.Role = "idle-consumer"

	sendInterval = 250 * time.Millisecond
)

// addressing is what a client is told of the cluster.
type addressing string

const (
	threeAddresses addressing = "three-addresses"
	// oneAddress is that of the leader.
	oneAddress   addressing = "one-address"
	loadBalancer addressing = "load-balancer"
	// spreadTopic is only the address of another replica group, whose route names the cluster.
	spreadTopic addressing = "spread-topic"
)

var (
	languages   = []clientapp.Language{clientapp.Go, clientapp.JavaScript, commandLine}
	addressings = []addressing{threeAddresses, oneAddress, loadBalancer, spreadTopic}
	// sessionRoles keep a connection to the leader. A follower reader needs none, and an administrator only for a call.
	sessionRoles = []clientapp.Role{clientapp.Producer, clientapp.Consumer, idleConsumer, clientapp.Worker}
	otherRoles   = []clientapp.Role{clientapp.FollowerReader, clientapp.Administrator}
)

// exists reports whether the table has a cell.
func exists(language clientapp.Language, addrs addressing, role clientapp.Role) bool {
	switch {
	case language == clientapp.JavaScript && addrs == oneAddress: // nodes do not advertise their WebSocket ports
		return false
	case language == clientapp.JavaScript: // it has neither spread topics nor readers
		return addrs != spreadTopic && role != clientapp.FollowerReader
	case role != clientapp.Administrator:
		return true
	case language == commandLine && addrs == oneAddress: // each command is a new process, which knows no other node
		return false
	default: // a topic is created in one replica group
		return addrs != spreadTopic
	}
}

// row is the cells of one language with one kind of addresses. Its producer feeds the others, except for the idle
// consumer.
type row struct {
	name     string
	language clientapp.Language
	addrs    addressing
	spec     clientapp.Spec
	apps     map[clientapp.Role]*clientapp.App
	busy     *clientapp.Stream
	idle     *idleTopic
	// stopSending is valid once the producer runs.
	stopSending func() error
	// created is the number of topics that the administrator was asked for.
	created int
}

func (w *row) specFor(role clientapp.Role) clientapp.Spec {
	spec := w.spec
	spec.Role, spec.Group = role, string(role)
	if role == idleConsumer {
		spec.Role, spec.Topic, spec.Group = clientapp.Consumer, w.idle.name, w.spec.Topic
	}
	return spec
}

// giveWork sends a message to each partition, and asks the administrator for a topic.
func (w *row) giveWork() error { return errors.Join(w.sendMessages(), w.askForTopic()) }

func (w *row) sendMessages() error { return errors.Join(w.busy.Send(), w.busy.Send()) }

// askForTopic does nothing in a row without a running administrator.
func (w *row) askForTopic() error {
	admin := w.apps[clientapp.Administrator]
	if admin == nil {
		return nil
	}
	w.created++
	return admin.Send(fmt.Sprint(w.spec.Topic, "-", w.created))
}

// idleTopic is a topic to which only the test publishes.
type idleTopic struct {
	name     string
	stream   *clientapp.Stream
	producer *client.Producer // only during table.publishToIdle
}

// table is all the applications of one cluster.
type table struct {
	*rig
	rows []*row
	// idle has the topics by whether they are spread.
	idle map[bool]*idleTopic
}

// newTable creates the topics, and starts nothing.
func newTable(r *rig) *table {
	tb := &table{rig: r, idle: map[bool]*idleTopic{}}
	for _, spread := range []bool{false, true} {
		topic := &idleTopic{name: fmt.Sprint("idle-spread-", spread)}
		topic.stream = clientapp.NewStream(func(value string) error {
			_, err := topic.producer.Send(r.ctx, client.Record{Value: []byte(value)})
			return err
		}, 0)
		r.createTopic(topic.name, spread)
		tb.idle[spread] = topic
	}
	tb.publishToIdle()
	for _, language := range languages {
		if _, err := exec.LookPath("node"); err != nil && language == clientapp.JavaScript {
			r.t.Log("Node.js is not installed, so the JavaScript client is not tested")
			continue
		}
		for _, addrs := range addressings {
			if exists(language, addrs, clientapp.Producer) {
				tb.addRow(language, addrs)
			}
		}
	}
	return tb
}

func (tb *table) addRow(language clientapp.Language, addrs addressing) {
	w := &row{name: fmt.Sprint(language, "/", addrs), language: language, addrs: addrs,
		apps: map[clientapp.Role]*clientapp.App{}, idle: tb.idle[addrs == spreadTopic]}
	w.spec = clientapp.Spec{Topic: fmt.Sprint(language, "-", addrs), CAFile: tb.caFile,
		Key: "k"} // it orders the work queue
	cables := tb.native
	if language == clientapp.JavaScript {
		cables = tb.webSocket
	}
	switch addrs {
	case threeAddresses:
		w.spec.Addrs = addrsOf(cables)
	case oneAddress:
		w.spec.Addrs = []string{cables[tb.leader].addr()}
	case loadBalancer:
		w.spec.Addrs, w.spec.Confined = []string{tb.balance(cables)}, true
	case spreadTopic:
		w.spec.Addrs, w.spec.Key = tb.groups[1].Addrs, ""
	}
	tb.createTopic(w.spec.Topic, addrs == spreadTopic)
	tb.rows = append(tb.rows, w)
}

// each calls fn for the running cells of some roles.
func (tb *table) each(roles []clientapp.Role, fn func(w *row, role clientapp.Role)) {
	for _, w := range tb.rows {
		for _, role := range roles {
			if exists(w.language, w.addrs, role) {
				fn(w, role)
			}
		}
	}
}

// start starts the applications of some roles, and returns their number. Each works before the next one starts, since
// a client gives up if its first connection takes seconds.
func (tb *table) start(roles []clientapp.Role) (count int) {
	tb.t.Helper()
	tb.each(roles, func(w *row, role clientapp.Role) {
		w.apps[role] = tb.startApp(w.language, w.specFor(role))
		if role == clientapp.Producer {
			w.busy = clientapp.NewStream(w.apps[role].Send, 0)
		}
		if role == clientapp.Producer || role == clientapp.Administrator {
			check(tb.t, w.giveWork())
		}
		if err := tb.awaitWork(w, role); err != nil {
			tb.t.Fatalf("%s, at the start: %v", w.name, err)
		}
		count++
	})
	return count
}

// giveWorkToRunningClients leaves out the command line. Its administrator starts a new process, which fails unless it
// can connect at once.
func (tb *table) giveWorkToRunningClients() {
	tb.t.Helper()
	for _, w := range tb.rows {
		if w.language != commandLine {
			check(tb.t, w.giveWork())
		}
	}
}

// publishToIdle sends a message to each partition of the idle topics.
func (tb *table) publishToIdle() {
	tb.t.Helper()
	tb.withClient(func(c *client.Client) {
		for _, topic := range tb.idle {
			var err error
			topic.producer, err = c.NewProducer(tb.ctx, topic.name, client.ProducerOptions{})
			check(tb.t, err)
			check(tb.t, topic.stream.Send())
			check(tb.t, topic.stream.Send())
		}
	})
}

// keepSending has the producers send until finish is called.
func (tb *table) keepSending() {
	for _, w := range tb.rows {
		w.stopSending = w.busy.SendEvery(sendInterval)
		tb.t.Cleanup(func() { _ = w.stopSending() }) // finish reports the error
	}
}

// awaitWork waits until a cell has done all that it was given so far.
func (tb *table) awaitWork(w *row, role clientapp.Role) (err error) {
	app := w.apps[role]
	switch role {
	case clientapp.Producer: // it has no output
	case clientapp.Administrator:
		err = app.Await(tb.ctx, "the topics are created", func(lines []clientapp.Line) error {
			if len(lines) != w.created {
				return fmt.Errorf("%d of %d", len(lines), w.created)
			}
			return nil
		})
	case idleConsumer:
		_, err = w.idle.stream.Await(tb.ctx, app, time.Time{})
	default:
		_, err = w.busy.Await(tb.ctx, app, time.Time{})
	}
	return err
}

// finish gives every cell its last work, which follows any duplicate, and checks each in a subtest.
func (tb *table) finish() {
	for _, w := range tb.rows {
		check(tb.t, errors.Join(w.stopSending(), w.sendMessages()))
	}
	tb.publishToIdle()
	tb.each(sessionRoles, tb.finishCell)
	// A new process of the command line gives up if it must queue behind the handshakes of all the sessions.
	tb.each(otherRoles, tb.finishCell)
}

func (tb *table) finishCell(w *row, role clientapp.Role) {
	tb.t.Run(w.name+"/"+string(role), func(t *testing.T) {
		switch role {
		case clientapp.Producer:
			check(t, w.apps[role].Finish(tb.ctx))
		case clientapp.Administrator:
			check(t, w.askForTopic())
		default:
		}
		check(t, tb.awaitWork(w, role))
	})
}

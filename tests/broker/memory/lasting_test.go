package memory

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// These crowds multiply what the broker keeps for a connection, a partition, a group or a topic.

// widePartitions is the size of the topics with which groups and topics are multiplied.
const widePartitions = 1000

// idleConnections opens n connections, or as many as the broker admits. An earlier one must still be served.
func idleConnections(c *container, p port, n int) {
	c.createTopic("t")
	producer, err := c.admin.NewProducer(c.ctx, "t", client.ProducerOptions{})
	check(c.t, err)
	defer producer.Close(c.ctx)
	c.served.Add(int64(len(c.connect(p, n))))
	_, err = producer.Send(c.ctx, client.Record{Value: filler[:1000]})
	check(c.t, err)
}

// excessConnections shrinks the container, so that memory runs out before the file descriptors do.
func excessConnections(c *container, p port, n int) {
	c.changeLimit(c.group, 116*mib, 84*mib)
	idleConnections(c, p, n)
	if c.served.Load() < 500 || !strings.Contains(c.Broker().Log(), "not enough memory for another connection") {
		c.t.Fatal("want at least 500 connections, and then a refusal for lack of memory")
	}
	c.changeLimit(c.group, containerBytes, 480*mib)
	await.Until(c.t, "a connection is admitted again", func() error {
		_, err := p.connect(c.crowdCtx, c)
		return err
	})
}

// waitingConsumers has n consumers wait for all 400 partitions of an empty topic, and then for one message.
func waitingConsumers(c *container, p port, n int) {
	const partitions = 400
	_, err := c.admin.Declare(c.ctx, "wide", client.DeclareOptions{Partitions: partitions})
	check(c.t, err)
	producer, err := c.admin.NewProducer(c.ctx, "wide", client.ProducerOptions{})
	check(c.t, err)
	defer producer.Close(c.ctx)
	if p.name == "http" {
		n = min(n, 500) // the admin port closes idle connections when it is full
	}
	for i, conn := range c.connect(p, n) {
		c.members.Go(func() { c.record(conn.beginBacklog("wide", fmt.Sprint("g", i), partitions)) })
	}
	c.meters[0].awaitPlateau()
	_, err = producer.Send(c.ctx, client.Record{Value: filler[:2000]})
	check(c.t, err)
	c.awaitResponses(n)
}

// manyGroups creates n groups on a wide topic, or as many as the broker admits.
func manyGroups(c *container, p port, n int) {
	_, err := c.admin.Declare(c.ctx, "wide", client.DeclareOptions{Partitions: widePartitions})
	check(c.t, err)
	conn := c.connect(p, 1)[0]
	createUntilRefused(c, n, func(name string) error { return conn.createGroup("wide", name) })
	describeGroups(c)
}

// describeGroups has several operators ask at once, which a slow broker may refuse. One alone must be served.
func describeGroups(c *container) {
	paths := []string{"/stats?topic=wide", "/groups", "/api/v1/groups"}
	var operators errgroup.Group
	for _, path := range slices.Repeat(paths, 3) {
		operators.Go(func() error {
			err := c.Broker().Fetch(path, io.Discard)
			if err != nil && strings.Contains(err.Error(), "broker state unavailable") {
				return nil
			}
			return err
		})
	}
	check(c.t, operators.Wait())
	for _, path := range paths {
		await.Until(c.t, path, func() error { return c.Broker().Fetch(path, io.Discard) })
	}
}

// manyTopics creates n wide topics, or as many as the broker admits.
func manyTopics(c *container, p port, n int) {
	conn := c.connect(p, 1)[0].(interface{ createTopic(name string) error })
	createUntilRefused(c, n, conn.createTopic)
}

func createUntilRefused(c *container, n int, create func(name string) error) {
	const minAdmitted = 20
	created := 0
	for created < n && c.record(create(fmt.Sprint("n", created))) {
		created++
	}
	if created < minAdmitted {
		c.t.Errorf("only %d were created", created)
	}
}

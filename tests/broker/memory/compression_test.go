package memory

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"net/http"
	"time"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// These crowds make the broker decompress batches of a few kB to 15 MB each.

var (
	nativeCodecs = []batch.Codec{batch.Snappy, batch.Zstd}
	kafkaCodecs  = []batch.Codec{batch.Gzip, batch.Snappy, batch.LZ4, batch.Zstd}
)

// denseBatch returns a compressed batch of 15 MB. Only its last message has the key "149".
func denseBatch(codec batch.Codec) []byte {
	var b batch.Builder
	for i := range 150 {
		b.Add(&batch.Message{Key: fmt.Append(nil, i), Value: filler[:100_000]})
	}
	return b.Finish(nil, codec)
}

// densePublishes returns a request for each codec that the connection's protocol has.
func densePublishes(c *container, conn rawConn, topic string) (requests [][]byte) {
	switch conn.(type) {
	case nativeConn:
		for _, codec := range nativeCodecs {
			requests = append(requests, densePubBatch(c, topic, codec).AppendFrame(nil))
		}
	case kafkaConn:
		for _, codec := range kafkaCodecs {
			requests = append(requests, encodeProduce(topic, denseBatch(codec)))
		}
	case rocketConn:
		var body bytes.Buffer
		w := gzip.NewWriter(&body)
		_, _ = w.Write(filler[:4_000_000]) // Close repeats an error
		check(c.t, w.Close())
		request, err := encodeSendMessage(topic, pb.Encoding_GZIP, body.Bytes())
		check(c.t, err)
		requests = append(requests, request)
	}
	return requests
}

func densePubBatch(c *container, topic string, codec batch.Codec) *protocol.PubBatch {
	declared, err := c.admin.Declare(c.ctx, topic, client.DeclareOptions{Partitions: 1})
	check(c.t, err)
	return &protocol.PubBatch{TopicID: uint32(declared.ID), Incarnation: protocol.UnknownIncarnation, Batch: denseBatch(codec)}
}

// compressedPublishes has n producers publish at once.
func compressedPublishes(c *container, p port, n int) {
	c.createTopic("dense")
	conns := c.connect(p, n)
	requests := densePublishes(c, conns[0], "dense")
	for i, conn := range conns {
		c.members.Go(func() { c.record(store(conn, requests[i%len(requests)])) })
	}
	c.awaitResponses(n)
}

// storeDenseTopics creates a topic with a few batches for each codec.
func storeDenseTopics(c *container) (topics []string) {
	conn := c.connect(portNamed("kafka"), 1)[0]
	for _, codec := range kafkaCodecs {
		topic := codec.String()
		c.createTopic(topic)
		request := encodeProduce(topic, denseBatch(codec))
		for range 4 {
			check(c.t, store(conn, request))
		}
		topics = append(topics, topic)
	}
	return topics
}

// compressedBacklogs has n consumers begin to read at once, and pause. Only those of Kafka accept compressed batches.
func compressedBacklogs(c *container, p port, n int) {
	beginBacklogs(c, p, storeDenseTopics(c), n, 0)
}

// compressedJobs is like compressedBacklogs for delayed messages, to which the broker adds a header for Kafka consumers.
func compressedJobs(c *container, p port, n int) {
	conn := c.connect(portNamed("native"), 1)[0]
	var topics []string
	for _, codec := range nativeCodecs {
		publish := densePubBatch(c, codec.String(), codec)
		publish.Flags, publish.DelayMs = protocol.PubFlagDelay, 1
		check(c.t, store(conn, publish.AppendFrame(nil)))
		topics = append(topics, codec.String())
	}
	beginBacklogs(c, p, topics, n, 0)
}

// compressedSearches has n clients look into the batches at once. The HTTP API does that with native requests.
func compressedSearches(c *container, p port, n int) {
	began := time.Now()
	topics := storeDenseTopics(c)
	queries := []string{"find?key=149", "messages?contains=149", "partitions/0/messages?from=150&limit=2"}
	for i, conn := range c.connect(p, n) {
		topic := topics[i%len(topics)]
		c.members.Go(func() {
			switch conn := conn.(type) {
			case kafkaConn:
				c.record(conn.findByTime(topic, began))
			case httpConn:
				c.record(conn.call(http.MethodGet, "/api/v1/topics/"+topic+"/"+queries[i%len(queries)], ""))
			}
		})
	}
	c.awaitResponses(n)
}

//go:build interop

package linkcut

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/IBM/sarama"
	kafkago "github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// library is a client library, used with its default timeouts.
type library struct {
	name  string
	addr  func(*site.Node) string
	start func(*deployment, *app)
	// retriesSends is set if the producer hides an outage of a minute from its application.
	retriesSends bool
}

func clientAddr(n *site.Node) string   { return n.ClientAddr }
func webSocketURL(n *site.Node) string { return "ws://" + n.WebSocketAddr }
func adminAddr(n *site.Node) string    { return n.AdminAddr }
func rocketMQAddr(n *site.Node) string { return n.RocketMQAddr }
func kafkaAddr(n *site.Node) string    { return n.KafkaAddr }

var libraries = []*library{
	{name: "go", addr: clientAddr, start: inProcess(produceGo, consumeGo)},
	{name: "javascript", addr: webSocketURL, start: inProgram(javaScriptCommand)},
	{name: "http", addr: adminAddr, start: inProcess(produceHTTP, consumeHTTP)},
	{name: "rocketmq-go", addr: rocketMQAddr, start: inRocketMQProgram("go")},
	{name: "franz-go", addr: kafkaAddr, start: inProcess(produceFranzGo, consumeFranzGo), retriesSends: true},
	{name: "librdkafka", addr: kafkaAddr, start: inProgram(librdkafkaCommand), retriesSends: true},
	{name: "java", addr: kafkaAddr, start: inProgram(javaCommand), retriesSends: true},
	{name: "sarama", addr: kafkaAddr, start: inProcess(produceSarama, consumeSarama)},
	{name: "kafka-go", addr: kafkaAddr, start: inProcess(produceKafkaGo, consumeKafkaGo)},
}

// costlyLibraries need a JVM or an interpreter for each app.
var costlyLibraries = []*library{
	{name: "rocketmq-java", addr: rocketMQAddr, start: inRocketMQProgram("java")},
	{name: "rocketmq-python", addr: rocketMQAddr, start: inRocketMQProgram("python")},
}

// inProcess runs an app's clients on goroutines. Each function returns only if its client cannot start, or at the end
// of the test, because a new client would hide that the old one was stranded.
func inProcess(produce, consume func(context.Context, *app) error) func(*deployment, *app) {
	return func(d *deployment, a *app) {
		d.clients.Go(func() { a.keepTrying(d.t.Context(), produce) })
		d.clients.Go(func() { a.keepTrying(d.t.Context(), consume) })
	}
}

func produceGo(ctx context.Context, a *app) error { return produceGoTo(ctx, a, outputTopic) }

func produceGoTo(ctx context.Context, a *app, topic string) error {
	c, err := client.Dial(ctx, strings.Join(a.addrs, ","), client.WithLogger(nil))
	if err != nil {
		return err
	}
	defer c.Close()
	producer, err := c.NewProducer(ctx, topic, client.ProducerOptions{})
	if err != nil {
		return err
	}
	return a.publish(ctx, func(value []byte) error {
		_, err := producer.Send(ctx, client.Record{Value: value})
		return err
	})
}

func consumeGo(ctx context.Context, a *app) error {
	c, err := client.Dial(ctx, strings.Join(a.addrs, ","), client.WithLogger(nil))
	if err != nil {
		return err
	}
	defer c.Close()
	consumer, err := c.NewConsumer(ctx, inputTopic, a.name, client.ConsumerOptions{})
	if err != nil {
		return err
	}
	return a.poll(ctx, func() error {
		messages := make([]*client.Message, 16)
		n, err := consumer.Receive(ctx, messages)
		for _, m := range messages[:n] {
			a.received.add(string(m.Value))
			m.Ack() // if it fails, the message is delivered again
		}
		return err
	})
}

// httpCaller calls one node's HTTP API, and turns to the next node after a failure.
type httpCaller struct {
	addrs    []string
	failures int
}

var httpClient = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 16}}

func (c *httpCaller) post(ctx context.Context, path string, request, response any) error {
	err := postJSON(ctx, "http://"+c.addrs[c.failures%len(c.addrs)]+"/api/v1/topics/"+path, request, response)
	if err != nil {
		c.failures++
	}
	return err
}

func postJSON(ctx context.Context, url string, request, response any) error {
	var body bytes.Buffer
	if request != nil {
		if err := json.NewEncoder(&body).Encode(request); err != nil {
			return err
		}
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, &body)
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := httpClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return err
	}
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", resp.Status, text)
	}
	return json.Unmarshal(text, response)
}

func produceHTTP(ctx context.Context, a *app) error {
	caller := httpCaller{addrs: a.addrs}
	return a.publish(ctx, func(value []byte) error {
		request := map[string]any{"messages": []map[string]string{{"value": string(value)}}}
		return caller.post(ctx, outputTopic+"/messages", request, new(any))
	})
}

func consumeHTTP(ctx context.Context, a *app) error {
	caller, group := httpCaller{addrs: a.addrs}, inputTopic+"/groups/"+a.name
	return a.poll(ctx, func() error {
		var response struct {
			Messages []struct{ Value, Receipt string }
		}
		if err := caller.post(ctx, group+"/receive?max=100", nil, &response); err != nil || len(response.Messages) == 0 {
			return err
		}
		var receipts []string
		for _, m := range response.Messages {
			a.received.add(m.Value)
			receipts = append(receipts, m.Receipt)
		}
		return caller.post(ctx, group+"/ack", map[string]any{"receipts": receipts}, new(any))
	})
}

func produceFranzGo(ctx context.Context, a *app) error {
	c, err := kgo.NewClient(kgo.SeedBrokers(a.addrs...), kgo.RequiredAcks(kgo.AllISRAcks()), kgo.WithContext(ctx))
	if err != nil {
		return err
	}
	defer c.Close()
	return a.publish(ctx, func(value []byte) error {
		result := make(chan error, 1)
		c.Produce(ctx, &kgo.Record{Topic: outputTopic, Value: value}, func(_ *kgo.Record, err error) { result <- err })
		select {
		case err := <-result:
			return err
		case <-ctx.Done(): // ProduceSync would keep waiting for a record that is in flight
			return ctx.Err()
		}
	})
}

func consumeFranzGo(ctx context.Context, a *app) error {
	c, err := kgo.NewClient(kgo.SeedBrokers(a.addrs...), kgo.ConsumerGroup(a.name), kgo.ConsumeTopics(inputTopic),
		kgo.WithContext(ctx))
	if err != nil {
		return err
	}
	defer c.Close()
	return a.poll(ctx, func() error {
		fetches := c.PollFetches(ctx)
		fetches.EachRecord(func(r *kgo.Record) { a.received.add(string(r.Value)) })
		return fetches.Err()
	})
}

func produceSarama(ctx context.Context, a *app) error {
	config := sarama.NewConfig()
	config.Producer.RequiredAcks, config.Producer.Return.Successes = sarama.WaitForAll, true
	producer, err := sarama.NewSyncProducer(a.addrs, config)
	if err != nil {
		return err
	}
	defer producer.Close()
	return a.publish(ctx, func(value []byte) error {
		_, _, err := producer.SendMessage(&sarama.ProducerMessage{Topic: outputTopic, Value: sarama.ByteEncoder(value)})
		return err
	})
}

func consumeSarama(ctx context.Context, a *app) error {
	config := sarama.NewConfig()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	group, err := sarama.NewConsumerGroup(a.addrs, a.name, config)
	if err != nil {
		return err
	}
	defer group.Close()
	return a.poll(ctx, func() error { return group.Consume(ctx, []string{inputTopic}, saramaHandler{a}) })
}

type saramaHandler struct{ app *app }

func (saramaHandler) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (saramaHandler) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (h saramaHandler) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for m := range claim.Messages() {
		h.app.received.add(string(m.Value))
		session.MarkMessage(m, "")
	}
	return nil
}

func produceKafkaGo(ctx context.Context, a *app) error {
	transport := new(kafkago.Transport) // the default one would share its metadata with other apps
	defer transport.CloseIdleConnections()
	writer := &kafkago.Writer{
		Addr: kafkago.TCP(a.addrs...), Topic: outputTopic, RequiredAcks: kafkago.RequireAll, BatchSize: 1,
		Transport: transport,
	}
	defer writer.Close()
	return a.publish(ctx, func(value []byte) error { return writer.WriteMessages(ctx, kafkago.Message{Value: value}) })
}

func consumeKafkaGo(ctx context.Context, a *app) error {
	reader := kafkago.NewReader(kafkago.ReaderConfig{Brokers: a.addrs, GroupID: a.name, Topic: inputTopic})
	defer func() { go reader.Close() }() // it waits for the current fetch, which takes up to 10 s
	return a.poll(ctx, func() error {
		m, err := reader.FetchMessage(ctx)
		if err != nil {
			return err
		}
		a.received.add(string(m.Value))
		return reader.CommitMessages(ctx, m)
	})
}

// Command goclient drives Apache's Go client. The package rocketclients describes the lines.
package main

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	rmq "github.com/apache/rocketmq-clients/golang/v5"
	"github.com/apache/rocketmq-clients/golang/v5/credentials"
)

const none = "-"

type client struct {
	endpoints, token string
	producer         rmq.Producer
	recallHandle     string // of the last message
}

func main() {
	c := &client{endpoints: os.Args[1], token: os.Args[2]}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		if id, err := c.run(strings.Fields(lines.Text())); err != nil {
			say("error", strings.Join(strings.Fields(err.Error()), " "))
		} else {
			say("ok", id)
		}
	}
}

func say(fields ...string) {
	for i, f := range fields {
		fields[i] = cmp.Or(f, none)
	}
	fmt.Fprintln(os.Stdout, strings.Join(fields, " "))
}

func (c *client) config(group string) *rmq.Config {
	secret := &credentials.SessionCredentials{AccessKey: c.token, AccessSecret: "unused"}
	return &rmq.Config{Endpoint: c.endpoints, ConsumerGroup: group, Credentials: secret}
}

func (c *client) run(f []string) (id string, err error) {
	switch f[0] {
	case "send":
		return c.send(f[1], f[2], f[3], f[4], f[5], f[6], f[7])
	case "recall": // only this program has it
		return c.producer.Recall(context.Background(), f[1], c.recallHandle)
	case "producer":
		checker := &rmq.TransactionChecker{Check: func(m *rmq.MessageView) rmq.TransactionResolution {
			say("checked", string(m.GetBody()))
			return rmq.COMMIT
		}}
		c.producer, err = rmq.NewProducer(c.config(""), rmq.WithTopics(f[1:]...), rmq.WithTransactionChecker(checker))
		if err != nil {
			return "", err
		}
		return "", c.producer.Start()
	}
	h := handler{group: f[2], faulty: f[4] == "faulty"}
	subscription := map[string]*rmq.FilterExpression{f[1]: rmq.NewFilterExpression(f[3])}
	if f[0] == "push" {
		consumer, err := rmq.NewPushConsumer(c.config(h.group), rmq.WithPushSubscriptionExpressions(subscription),
			rmq.WithPushMessageListener(&rmq.FuncMessageListener{Consume: h.consume}))
		if err != nil {
			return "", err
		}
		return "", consumer.Start()
	}
	consumer, err := rmq.NewSimpleConsumer(c.config(h.group), rmq.WithSimpleSubscriptionExpressions(subscription))
	if err == nil {
		err = consumer.Start()
	}
	if err == nil {
		go h.poll(consumer)
	}
	return "", err
}

func (c *client) send(topic, body, tag, key, group, due, decision string) (string, error) {
	m := &rmq.Message{Topic: topic, Body: []byte(body)}
	m.AddProperty("p", body)
	if tag != none {
		m.SetTag(tag)
	}
	if key != none {
		m.SetKeys(key)
	}
	if group != none {
		m.SetMessageGroup(group)
	}
	if ms, err := strconv.ParseInt(due, 10, 64); err == nil {
		m.SetDelayTimestamp(time.UnixMilli(ms))
	}
	var receipts []*rmq.SendReceipt
	var err error
	if decision == none {
		receipts, err = c.producer.Send(context.Background(), m)
	} else {
		transaction := c.producer.BeginTransaction()
		receipts, err = c.producer.SendWithTransaction(context.Background(), m, transaction)
		if err == nil && decision == "commit" {
			err = transaction.Commit()
		} else if err == nil && decision == "rollback" {
			err = transaction.RollBack()
		}
	}
	if err != nil {
		return "", err
	}
	c.recallHandle = receipts[0].RecallHandle
	return receipts[0].MessageID, nil
}

type handler struct {
	group  string
	faulty bool
}

func (h handler) consume(m *rmq.MessageView) rmq.ConsumerResult {
	body, attempt := string(m.GetBody()), int(m.GetDeliveryAttempt())
	say("got", h.group, body, m.GetMessageId(), strconv.Itoa(attempt), optional(m.GetTag()),
		strings.Join(m.GetKeys(), ","), optional(m.GetMessageGroup()), m.GetProperties()["p"],
		optional(m.GetBornHost()))
	if h.faulty && strings.HasPrefix(body, "fail") && attempt <= int(body[4]-'0') {
		return rmq.FAILURE
	}
	return rmq.SUCCESS
}

func (h handler) poll(consumer rmq.SimpleConsumer) {
	for {
		messages, err := consumer.Receive(context.Background(), 16, 30*time.Second)
		for _, m := range messages {
			if h.consume(m) == rmq.SUCCESS {
				err = cmp.Or(consumer.Ack(context.Background(), m), err)
			} else {
				err = cmp.Or(consumer.ChangeInvisibleDuration(m, time.Second), err)
			}
		}
		if err != nil { // this client also reports an empty poll as one
			log.Print(err)
			time.Sleep(200 * time.Millisecond)
		}
	}
}

func optional(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}

// Package benchtarget lets the command bench put the same load on a broker through the native protocol or Kafka's.
package benchtarget

import (
	"context"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

const (
	// producerWindow is the number of messages in flight.
	producerWindow = 32 << 10
	// A consumer asks for up to consumerWindowBytes at a time, and a native one for up to consumerWindow messages.
	consumerWindow      = 8 << 10
	consumerWindowBytes = 16 << 20
	// closeTimeout is how long a consumer may take to leave its group.
	closeTimeout = 5 * time.Second
)

// Topic describes the temporary topic.
type Topic struct {
	Name string
	// Partitions and Replicas are 0 for the default. Only Kafka's protocol has Replicas and Configs.
	Partitions, Replicas int
	Configs              map[string]string
	// MessageBytes is the size of each value.
	MessageBytes int
}

// Target is a broker on which one Topic can be created, loaded and deleted, any number of times.
type Target interface {
	// Name names the broker in a report.
	Name() string
	// Conditions returns lines that say what is known about the settings, once the topic has been created.
	Conditions() []string
	// CreateTopic returns false, and changes nothing, if the topic exists.
	CreateTopic(ctx context.Context) (created bool, err error)
	// DeleteTopic also deletes the group. It must not be called while Consume runs.
	DeleteTopic(ctx context.Context) error
	// NewProducer returns a producer whose messages fail after deliveryTimeout, or after a default time if that is 0.
	NewProducer(ctx context.Context, deliveryTimeout time.Duration) (Producer, error)
	// Consume reads the topic from its start as the only member of a new group, until ctx ends.
	Consume(ctx context.Context, h Handler) error
	// Explain gives an error its exit code and a remedy. It returns nil for nil.
	Explain(err error) error
	Close()
}

// Producer is a part of client.Producer. Only a record's Value and Tag, and a result's Tag, are supported.
type Producer interface {
	SendFunc(ctx context.Context, r client.Record, done func(client.Result, error)) error
	Flush(ctx context.Context) error
	Close(ctx context.Context) error
}

// Handler gets the events of a consumer.
type Handler struct {
	// Joined is called once, before the first message, when the consumer is a member of its group.
	Joined func()
	// Receive is called for one message at a time, and borrows the value.
	Receive func(partition int, value []byte)
	// Backlog says that all messages are already stored, so that a long wait for one is a failure.
	Backlog bool
}

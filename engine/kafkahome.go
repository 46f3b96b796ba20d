package engine

import (
	"context"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/protocol"
)

// ChangeKafkaHome commits a change to this replica group's role in a Kafka cluster that consists of several replica
// groups. Home and secondary are examples of roles. If ctx ends first, the change may still take effect.
func (e *Engine) ChangeKafkaHome(ctx context.Context, edit coord.KafkaHomeEdit) error {
	return awaitDone(ctx, func(done func(error)) { e.coord.ChangeKafkaHome(edit, done) })
}

// AdoptTopic turns a plain topic of the home replica group into a spread topic with the route r. The existing topic
// becomes the route's only placement. The topic keeps its id, messages and offsets.
func (e *Engine) AdoptTopic(ctx context.Context, r protocol.TopicRoute) error {
	if err := r.Validate(); err != nil {
		return err
	}
	return awaitDone(ctx, func(done func(error)) { e.coord.AdoptTopic(r, done) })
}

// CheckAdoption returns why AdoptTopic would fail, and changes nothing.
func (e *Engine) CheckAdoption(ctx context.Context, r protocol.TopicRoute) error {
	if err := r.Validate(); err != nil {
		return err
	}
	return awaitDone(ctx, func(done func(error)) { e.coord.CheckAdoption(r, done) })
}

func awaitDone(ctx context.Context, start func(done func(error))) error {
	result := make(chan error, 1)
	start(func(err error) { result <- err })
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

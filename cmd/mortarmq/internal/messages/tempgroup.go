package messages

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/clientkit/dlq"
	"github.com/mortarmq/mortarmq/protocol"
)

// tempGroupPrefix begins the name of a temporary group, which sub and dlq use where a Reader cannot serve. A command
// that is killed leaves its group behind, which is harmless.
const tempGroupPrefix = protocol.LookPrefix

// tempGroupSettings keep redeliveries from creating a dead-letter topic, which would outlive the group.
const tempGroupSettings = `{"max_attempts":65535}`

func newTempGroup() string { return fmt.Sprintf("%s%016x", tempGroupPrefix, rand.Uint64()) }

// deleteTempGroup deletes a temporary group, also after an interrupt. It reports a failure only if the group is known
// to exist; otherwise the command has already reported why it could not be created.
func deleteTempGroup(ctx context.Context, inv *invocation.Invocation, c *client.Client,
	topic, group string, exists *bool) {
	ctx, cancel := cleanupContext(ctx, inv)
	defer cancel()
	if _, err := c.DeleteGroup(ctx, topic, group); err != nil && *exists && !errors.Is(err, protocol.CodeUnknownTopic) {
		inv.Note("could not delete the temporary group (%v); remove it with: mortarmq groups delete %s --topic '%s'",
			err, group, topic)
	}
}

// ReadThroughGroup reads a range of a one-partition topic on a broker without FETCH, in order unless a connection is
// lost.
func ReadThroughGroup(ctx context.Context, inv *invocation.Invocation, c *client.Client, topic string,
	from, last uint64, visit func(client.StoredMessage) error) error {
	group, exists := newTempGroup(), false
	defer deleteTempGroup(ctx, inv, c, topic, group, &exists)
	at := client.Earliest()
	if from > 1 {
		at = client.AtSequence(from)
	}
	if _, err := beginGroup(ctx, inv, c, topic, group, at, tempGroupSettings); err != nil {
		return err
	}
	exists = true
	k, err := consume(ctx, inv, c, topic, group, client.ConsumerOptions{})
	if err != nil {
		return err
	}
	defer func() {
		ctx, cancel := cleanupContext(ctx, inv)
		defer cancel()
		_ = k.Close(ctx)
	}()
	var seen ranges // after a lost connection, messages are redelivered out of order
	return dlq.Consume(ctx, k, inv.Timeout, func(m *client.Message) error {
		defer func() { _ = m.Ack() }() // returns the credit
		if m.Sequence > last || !seen.add(m.Sequence) {
			return dlq.Skip
		}
		err := visit(stored(m))
		if err == nil && len(seen.runs) == 1 && seen.runs[0].last == last {
			err = dlq.Stop
		}
		return err
	})
}

// cleanupTimeout bounds the cleanup at the end of a command.
const cleanupTimeout = 5 * time.Second

// cleanupContext returns a context for cleanup, which an interrupt does not cancel.
func cleanupContext(ctx context.Context, inv *invocation.Invocation) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), min(cleanupTimeout, inv.Timeout))
}

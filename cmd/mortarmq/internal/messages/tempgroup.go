package messages

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/protocol"
)

// tempGroupPrefix begins the name of a temporary group, which sub uses where a Reader cannot serve. A command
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

// cleanupTimeout bounds the cleanup at the end of a command.
const cleanupTimeout = 5 * time.Second

// cleanupContext returns a context for cleanup, which an interrupt does not cancel.
func cleanupContext(ctx context.Context, inv *invocation.Invocation) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), min(cleanupTimeout, inv.Timeout))
}

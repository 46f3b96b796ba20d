package dlq

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

// Errors that a visitor returns to steer the reading.
var (
	// Stop ends the reading successfully.
	Stop = errors.New("stop reading") //nolint:staticcheck // a signal, like fs.SkipAll
	// Skip marks a message that was delivered before, so that it does not count as progress.
	Skip = errors.New("skip this message") //nolint:staticcheck // likewise
)

// ErrSilence means that a dead letter was expected and none arrived in time.
var ErrSilence = errors.New("no dead letter arrived")

// Read visits the messages that topic has now, from a sequence on. timeout bounds the wait for each one.
func Read(ctx context.Context, c *client.Client, topic string, from uint64, timeout time.Duration, visit func(client.StoredMessage) error) error {
	opening, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	r, err := c.NewReader(opening, topic, client.ReaderOptions{From: client.AtSequence(from), StopAtEnd: true})
	if err != nil {
		return err
	}
	defer r.Close()
	for {
		one, cancel := context.WithTimeout(ctx, timeout)
		m, err := r.Next(one)
		cancel()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			err = visit(m)
		}
		if errors.Is(err, Stop) {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// Consume visits a group member's messages until visit returns Stop or an error. It fails with ErrSilence after timeout without progress.
func Consume(ctx context.Context, k *client.Consumer, timeout time.Duration, visit func(*client.Message) error) error {
	messages := k.Messages()
	silence := time.NewTimer(timeout)
	defer silence.Stop()
	for {
		select {
		case m, ok := <-messages:
			if !ok {
				return k.Err()
			}
			switch err := visit(m); {
			case errors.Is(err, Stop):
				return nil
			case errors.Is(err, Skip):
			case err != nil:
				return err
			default:
				silence.Reset(timeout)
			}
		case <-silence.C:
			return ErrSilence
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

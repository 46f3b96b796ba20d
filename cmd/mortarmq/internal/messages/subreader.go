package messages

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/outlet"
)

// readerCheckEvery is how often an endless sub looks whether its output still has a reader.
const readerCheckEvery = 200 * time.Millisecond

// whileOutputIsRead calls run, and ends its context once the reader of the pipe out has exited. Otherwise only the next
// write would notice, and a quiet topic has none.
func whileOutputIsRead(ctx context.Context, out io.Writer, run func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		ticker := time.NewTicker(readerCheckEvery)
		defer ticker.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-ticker.C:
				if outlet.ReaderGone(out) {
					cancel(invocation.ErrReaderGone)
				}
			}
		}
	}()
	err := run(ctx)
	if cause := context.Cause(ctx); errors.Is(cause, invocation.ErrReaderGone) &&
		(err == nil || errors.Is(err, context.Canceled)) {
		return invocation.OutputError(cause)
	}
	return err
}

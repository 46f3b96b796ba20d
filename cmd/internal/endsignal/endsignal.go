// Package endsignal turns the signals that ask a command to end into a context.
package endsignal

import (
	"context"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// same is how long a second signal counts as the first one: timeout(1) sends each twice, to the process and to its group.
const same = 500 * time.Millisecond

// Context returns a context that ends with the first SIGINT, SIGTERM or, unless it was ignored from the start, as under nohup, SIGHUP.
// A second signal ends the process at once. For main, once.
func Context() context.Context {
	ends := []os.Signal{os.Interrupt, syscall.SIGTERM}
	if !signal.Ignored(syscall.SIGHUP) {
		ends = append(ends, syscall.SIGHUP)
	}
	ctx, stop := signal.NotifyContext(context.Background(), ends...)
	context.AfterFunc(ctx, func() {
		signal.Ignore(syscall.SIGHUP) // a terminal that is closed sends two
		time.Sleep(same)
		stop()
	})
	return ctx
}

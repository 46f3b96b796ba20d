// Command mortarmq is the command-line client of MortarMQ: it creates topics, publishes and reads messages, tells how a
// broker is doing, and looks into the files of a data directory. Writes go over the client protocol, reads over the
// broker's admin HTTP interface.
package main

import (
	"os"
	"os/signal"
	"syscall"

	"github.com/mortarmq/mortarmq/cmd/internal/endsignal"
)

func main() {
	// A closed output becomes a write error, so the command can clean up. signal.Ignore would be inherited by sub --exec's commands.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	os.Exit(run(endsignal.Context(), os.Args[1:], os.Stdin, os.Stdout, os.Stderr))
}

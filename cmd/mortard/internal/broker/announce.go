package broker

import (
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"github.com/mortarmq/mortarmq/cmd/internal/logqueue"
	"github.com/mortarmq/mortarmq/cmd/mortard/internal/host"
	"github.com/mortarmq/mortarmq/internal/dirsync"
	"github.com/mortarmq/mortarmq/internal/logevent"
)

// namedPort is an address with its key in the log, the ready line and the ready file.
type namedPort struct{ name, addr string }

// optionalPorts returns the open ports other than the client and admin ports.
func (b *broker) optionalPorts() (ports []namedPort) {
	if ws := b.client.WSAddr(); ws != nil {
		ports = append(ports, namedPort{"ws", ws.String()})
	}
	for _, l := range b.source.openListeners() {
		ports = append(ports, namedPort{l.name, l.Addr().String()})
	}
	return ports
}

// announce reports that the broker is ready, with one line on stdout and in the file at path, if one was requested.
func (b *broker) announce(stdout io.Writer, path string) error {
	ports := append([]namedPort{{"client", b.client.Addr().String()}, {"admin", b.adminAddr()}}, b.optionalPorts()...)
	line := readyLine(ports, b.config.Format())
	printLine := func() error {
		_, err := io.WriteString(stdout, line)
		return err
	}
	if err := writeOrDetach(printLine); err != nil {
		b.log.Warn("cannot write the ready line", logevent.BrokerReadyLineFailed.Attr(), "error", err)
	}
	b.notify(host.StateReady)
	if path == "" {
		return nil
	}
	if err := writeReadyFile(path, ports); err != nil {
		return fmt.Errorf("ready file: %w", err)
	}
	return nil
}

// writeReadyFile writes a JSON object with the process id and then the ports, in order.
func writeReadyFile(path string, ports []namedPort) error {
	text := fmt.Appendf(nil, `{"pid":%d`, os.Getpid())
	for _, port := range ports {
		addr, err := json.Marshal(port.addr)
		if err != nil {
			return err
		}
		text = fmt.Appendf(text, ",%q:%s", port.name, addr)
	}
	r := dirsync.Replacement{Path: path, TempPattern: filepath.Base(path) + ".*", SkipFlush: true}
	return r.Write(append(text, "}\n"...))
}

// notify reports a state to the service manager, and only logs a failure.
func (b *broker) notify(state string) {
	if err := writeOrDetach(func() error { return host.Notify(state) }); err != nil {
		b.log.Warn("cannot notify the service manager", logevent.BrokerNotifyFailed.Attr(), "error", err)
	}
}

// readyLine returns the line for standard output. Container runtimes merge that stream with the log, so the line is a
// JSON record if the log's are.
func readyLine(ports []namedPort, format logqueue.Format) string {
	text := "mortard ready:"
	attrs := []any{logevent.BrokerReadyLine.Attr()}
	for _, port := range ports {
		text += " " + port.name + "=" + port.addr
		attrs = append(attrs, port.name, port.addr)
	}
	if format == logqueue.Text {
		return text + "\n"
	}
	var record strings.Builder
	slog.New(format.Handler(&record, slog.LevelInfo)).Info(text, attrs...)
	return record.String()
}

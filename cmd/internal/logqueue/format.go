package logqueue

import (
	"fmt"
	"io"
	"log/slog"
	"strings"

	"github.com/mortarmq/mortarmq/internal/logevent"
)

// Format is how records are encoded. In either format, a record is one line.
type Format int

const (
	// Text is slog's key=value pairs.
	Text Format = iota
	// JSON is one flat object.
	JSON
)

// ParseFormat reads the name of a format, in upper or lower case. With an error, it returns Text.
func ParseFormat(name string) (Format, error) {
	switch strings.ToLower(strings.TrimSpace(name)) {
	case "text":
		return Text, nil
	case "json":
		return JSON, nil
	}
	return Text, fmt.Errorf("%q is not a log format: use text or json", name)
}

// Handler returns a handler that writes each record of at least the given level to out, in one call.
func (f Format) Handler(out io.Writer, level slog.Level) slog.Handler {
	if f == JSON {
		return jsonHandler{out: out, level: level}
	}
	return slog.NewTextHandler(out, &slog.HandlerOptions{Level: level})
}

// FatalJSON returns the JSON record of the error with which a program exits.
func FatalJSON(err error) string {
	var line strings.Builder
	log := slog.New(JSON.Handler(&line, slog.LevelError))
	log.Error("exiting with an error", logevent.LogFatalError.Attr(), "error", err)
	return line.String()
}

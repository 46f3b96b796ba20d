package config

import (
	"os"

	"github.com/mortarmq/mortarmq/cmd/internal/flagscan"
	"github.com/mortarmq/mortarmq/cmd/internal/logqueue"
	"github.com/mortarmq/mortarmq/internal/textio"
)

// Format returns the format that log_format names, or text if it names none.
func (c *Config) Format() logqueue.Format {
	format, _ := logqueue.ParseFormat(c.LogFormat) // Validate reports the error
	return format
}

// usageError wraps a mistake that Parse has found. Parsing may have stopped before log_format, so it is looked up here
// in whatever can be read.
func (inv *Invocation) usageError(err error, args, environ []string) *UsageError {
	if _, checking := flagscan.Last(args, "check-config"); checking {
		return &UsageError{err: err} // the output is a report, not a log
	}
	c := Default()
	_ = c.ParseFile(inv.readableText(args, environ)) // it applies the keys that it can read
	if name, ok := lookup(environ, variablePrefix+"LOG_FORMAT"); ok {
		c.LogFormat = name
	}
	if name, ok := flagscan.Last(args, "log-format"); ok {
		c.LogFormat = name
	}
	return &UsageError{err: err, Format: c.Format()}
}

// readableText returns the content of the configuration file, or nil.
func (inv *Invocation) readableText(args, environ []string) []byte {
	if inv.Text != nil {
		return inv.Text
	}
	path, ok := flagscan.Last(args, "config")
	if !ok {
		path, _ = lookup(environ, configVariable)
	}
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return nil // reading a pipe might never end
	}
	text, _ := textio.ReadFile(path)
	return text
}

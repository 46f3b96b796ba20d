package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"unicode/utf8"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/msgjson"
	"github.com/mortarmq/mortarmq/internal/textio"
	"github.com/mortarmq/mortarmq/protocol"
)

// pubInput turns the arguments or input lines of pub into keys and values.
type pubInput struct {
	o                     *pubOptions
	key, separator        []byte
	source                io.Reader
	lines                 *textio.Lines // opened by the first read, which may block
	decoded               bool          // lines are read as text
	argument              int           // how many arguments were read
	note                  func(format string, args ...any)
	warnedText, warnedTab bool
}

func newPubInput(o *pubOptions, source io.Reader, note func(string, ...any)) *pubInput {
	return &pubInput{o: o, key: []byte(o.key), separator: []byte(o.keySeparator), source: source, note: note, warnedText: o.raw}
}

// next returns the next message, valid until the next call, and io.EOF after the last one.
func (in *pubInput) next() (r client.Record, err error) {
	text, err := in.read()
	switch {
	case err != nil:
		return r, err
	case in.o.format == "json":
		r, err = msgjson.DecodeLine(text)
	case len(in.separator) > 0:
		r.Key, r.Value, err = in.split(text)
	default:
		r.Key, r.Value = in.key, text
	}
	switch {
	case err != nil:
		return r, usagef("%s: %w", in.position(), err)
	case len(r.Key) > protocol.MaxKeyLen:
		return r, usagef("%s: the key has %d bytes; the limit is %d", in.position(), len(r.Key), protocol.MaxKeyLen)
	case len(r.Value) > protocol.MaxValueLen:
		return r, usagef("%s: the value has %d bytes; the limit is %d", in.position(), len(r.Value), protocol.MaxValueLen)
	}
	in.o.properties.apply(&r.Properties)
	return r, nil
}

// position names the argument or line that was read last.
func (in *pubInput) position() string {
	if in.lines == nil {
		return fmt.Sprintf("value %d", in.argument)
	}
	return fmt.Sprintf("line %d", in.lines.Number())
}

// read returns the next argument or line that holds a message.
func (in *pubInput) read() ([]byte, error) {
	switch {
	case in.argument < len(in.o.values):
		in.argument++
		return []byte(in.o.values[in.argument-1]), nil
	case in.argument > 0:
		return nil, io.EOF
	case in.lines == nil:
		in.open()
	}
	for {
		line, err := in.lines.Next()
		if err != nil {
			return nil, inputError(err)
		}
		if len(in.separator) > 0 && textio.Blank(line) && !bytes.Contains(line, in.separator) {
			continue
		}
		if !in.warnedText {
			in.checkLine(line)
		}
		return line, nil
	}
}

// open decides how to read the lines. Keyed lines may hold binary values, so they count as text only if a byte order mark says so.
func (in *pubInput) open() {
	encoding, r := textio.Sniff(in.source)
	limit := protocol.MaxValueLen
	in.decoded = in.o.text
	switch {
	case in.o.format == "json":
		limit, in.decoded = msgjson.MaxLine, true
	case len(in.separator) > 0:
		limit += protocol.MaxKeyLen + len(in.separator)
		in.decoded = in.decoded || encoding.BOM && !in.o.raw
	}
	if in.decoded {
		in.lines = textio.TextLines(r, encoding, limit)
		return
	}
	in.lines = textio.RawLines(r, limit)
	if encoding.Charset != textio.UTF8 && !in.warnedText {
		in.warnUndecoded("the input looks like " + string(encoding.Charset))
	}
}

// checkLine warns about bytes that an editor probably added to a line.
func (in *pubInput) checkLine(line []byte) {
	switch {
	case in.lines.Number() == 1 && bytes.ContainsRune(bytes.TrimRight(line, "\r"), '\r') && utf8.Valid(line):
		in.warnedText = true
		in.note(`warning: line 1 contains carriage returns, which do not end a line; convert CR line endings with tr '\r' '\n'`)
	case in.decoded:
	case bytes.HasPrefix(line, []byte("\uFEFF")):
		in.warnUndecoded(in.position() + " starts with a byte order mark (BOM)")
	case bytes.HasSuffix(line, []byte("\r")) && utf8.Valid(line):
		in.warnUndecoded(in.position() + " ends with a carriage return (CRLF)")
	}
}

func (in *pubInput) warnUndecoded(cause string) {
	in.warnedText = true
	in.note("warning: %s and is published byte for byte; use --text to read it as text, or --text=false to silence this warning", cause)
}

// split cuts text at the key separator. The two characters \t mean themselves where they occur, and a tab otherwise.
func (in *pubInput) split(text []byte) (key, value []byte, err error) {
	key, value, found := bytes.Cut(text, in.separator)
	switch {
	case in.o.keySeparator != `\t`:
	case !found:
		key, value, found = bytes.Cut(text, []byte("\t"))
	case !in.warnedTab && bytes.ContainsRune(key, '\t'):
		in.warnedTab = true
		in.note(`warning: %s is split at a literal \t, not at the tab before it; to split at tabs only, pass a real tab (in bash, $'\t')`, in.position())
	}
	if !found {
		return nil, nil, fmt.Errorf("the key separator %q is missing", in.separator)
	}
	return key, value, nil
}

// inputError gives an error of textio.Lines its exit code.
func inputError(err error) error {
	switch {
	case errors.Is(err, io.EOF):
		return err
	case errors.Is(err, textio.ErrTooLarge), errors.Is(err, textio.ErrEncoding):
		return &failure{exitUsage, err}
	}
	return &failure{exitLocal, fmt.Errorf("reading the input: %w", err)}
}
